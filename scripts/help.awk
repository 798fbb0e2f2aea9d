# Prints `make help`: the targets that have a description after "##", in the groups of the variable HELP_GROUPS. Each
# line of this variable has the form "Heading: target target". If HELP_OTHER_GROUPS has further groups, prints these too,
# and then the remaining targets.

function show(target) {
    printf "  %-18s %s\n", target, descriptions[target]
    delete descriptions[target]
}

/^[a-z-]+:.*## / {
    descriptions[substr($0, 1, index($0, ":") - 1)] = substr($0, index($0, "## ") + 3)
}

END {
    others = ENVIRON["HELP_OTHER_GROUPS"]
    groups = split(ENVIRON["HELP_GROUPS"] (others ? "\n" others : ""), lines, "\n")
    for (group = 1; group <= groups; group++) {
        split(lines[group], parts, ": ")
        print (group > 1 ? "\n" : "") parts[1]
        count = split(parts[2], targets, " ")
        for (place = 1; place <= count; place++) show(targets[place])
    }
    if (others) for (target in descriptions) show(target)
}
