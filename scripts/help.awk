# Prints `make help`: the targets that have a description after "##", in the groups of the variable HELP_GROUPS. Each
# line of this variable has the form "Heading: target target".

function show(target) {
    printf "  %-18s %s\n", target, descriptions[target]
    delete descriptions[target]
}

/^[a-z-]+:.*## / {
    descriptions[substr($0, 1, index($0, ":") - 1)] = substr($0, index($0, "## ") + 3)
}

END {
    groups = split(ENVIRON["HELP_GROUPS"], lines, "\n")
    for (group = 1; group <= groups; group++) {
        split(lines[group], parts, ": ")
        print (group > 1 ? "\n" : "") parts[1]
        count = split(parts[2], targets, " ")
        for (place = 1; place <= count; place++) show(targets[place])
    }
    for (target in descriptions) show(target)
}
