//! COMMAND DOCS, COMMAND LIST and the subcommand HELP, from the syntax and summaries in `documentation.txt`.
//!
//! That file has a line `name: syntax: summary` for each command and subcommand, and `# name` before each group. In a syntax,
//! `[a]` is optional, `<a | b>` is a choice, and `a...` can be repeated.

use std::{iter::Peekable, sync::LazyLock};

use super::{
    command::{About, ParsedCommand},
    command_info,
    row::{ParseResult, Row},
    scanning::bounded_pattern,
};
use crate::wire::{
    fault::Fault,
    parser::Arguments,
    reply::Reply,
    subcommand::{Subcommand, lower},
};

struct Page {
    /// In lower case. A subcommand has the name `command|subcommand`.
    name: &'static str,
    group: &'static str,
    syntax: &'static str,
    summary: &'static str,
}

static PAGES: LazyLock<Vec<Page>> = LazyLock::new(|| {
    let mut group = "";
    let pages = include_str!("documentation.txt")
        .lines()
        .filter_map(|line| {
            group = line.strip_prefix("# ").unwrap_or(group);
            let (name, rest) = line.split_once(':')?;
            let (syntax, summary) = rest.split_once(": ")?;
            Some(Page {
                name,
                group,
                syntax: syntax.trim(),
                summary,
            })
        });
    pages.collect()
});

/// The subcommands of a command, with their short names.
fn subcommands(name: &str) -> impl Iterator<Item = (&'static str, &'static Page)> {
    PAGES
        .iter()
        .filter_map(move |page| Some((page.name.strip_prefix(name)?.strip_prefix('|')?, page)))
}

/// Executes HELP if that is the unknown subcommand of `fault`.
#[cold]
pub(super) fn help(row: &Row, command: &Arguments, fault: Fault) -> ParseResult {
    if !matches!(fault, Fault::UnknownSubcommand { .. }) || !command.is(1, "help") {
        return Err(fault);
    }
    Subcommand::of(row.name, command).check(2)?;
    let mut lines = vec![format!(
        "{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        row.name.to_uppercase()
    )];
    let listed = subcommands(row.name).map(|(name, page)| (name, page.syntax, page.summary));
    for (name, syntax, summary) in listed.chain([("help", "", "Prints this help.")]) {
        lines.extend([
            format!("{} {syntax}", name.to_uppercase())
                .trim_end()
                .to_owned(),
            format!("    {summary}"),
        ]);
    }
    let lines = lines
        .into_iter()
        .map(|line| Reply::Encoded(format!("+{line}\r\n").into()));
    Ok(ParsedCommand::Node(About::Fixed(Reply::Array(
        lines.collect(),
    ))))
}

/// `COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`
pub(super) fn list(command: &Arguments) -> Result<Reply, Fault> {
    let filter: Box<dyn Fn(&str) -> bool> = match (
        command.len(),
        command.is(2, "filterby"),
        lower(command.get(3)).as_str(),
    ) {
        (2, ..) => Box::new(|_| true),
        (5, true, "module") => Box::new(|_| false),
        (5, true, "aclcat") => {
            Box::new(|name| command_info::categories_of(name).any(|it| command.is(4, &it[1..])))
        }
        (5, true, "pattern") => {
            let pattern = bounded_pattern(lower(command.get(4)).into())?;
            Box::new(move |name| pattern.matches(name.as_bytes()))
        }
        _ => return Err(Fault::Syntax),
    };
    Ok(Reply::list(
        PAGES
            .iter()
            .filter(|page| filter(page.name))
            .map(|page| page.name.into()),
    ))
}

/// The reply to COMMAND DOCS. Without names, it has all commands.
pub(super) fn docs(names: &[String]) -> Reply {
    let is_wanted = |page: &&Page| {
        if names.is_empty() {
            !page.name.contains('|')
        } else {
            names.iter().any(|it| it == page.name)
        }
    };
    Reply::fields(
        PAGES
            .iter()
            .filter(is_wanted)
            .map(|page| (page.name, describe(page))),
    )
}

fn describe(page: &Page) -> Reply {
    let spaced = ["[", "]", "<", ">", "|", "..."]
        .iter()
        .fold(page.syntax.to_owned(), |text, it| {
            text.replace(it, &format!(" {it} "))
        });
    let arguments = Argument::sequence(&mut spaced.split_whitespace().peekable());
    let subcommands =
        Vec::from_iter(subcommands(page.name).map(|(_, page)| (page.name, describe(page))));
    let mut fields = vec![
        ("summary", Reply::text(page.summary)),
        ("group", Reply::text(page.group)),
    ];
    fields
        .extend((!arguments.is_empty()).then(|| ("arguments", Argument::describe_all(&arguments))));
    fields.extend((!subcommands.is_empty()).then(|| ("subcommands", Reply::fields(subcommands))));
    Reply::fields(fields)
}

#[derive(Default)]
struct Argument {
    name: String,
    /// The type in the words of Redis.
    kind: &'static str,
    /// The word that the client sends first.
    token: Option<String>,
    is_optional: bool,
    is_multiple: bool,
    parts: Vec<Self>,
}

impl Argument {
    /// Parses arguments up to the end of an alternative.
    fn sequence<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>) -> Vec<Self> {
        let mut all = Vec::<Self>::new();
        while let Some(word) = words.next_if(|it| !["]", ">", "|"].contains(it)) {
            let mut next = match word {
                "[" | "<" => Self {
                    is_optional: word == "[",
                    ..Self::choice(words)
                },
                _ if word.contains(char::is_lowercase) => {
                    let is_key = ["key", "source", "destination"].contains(&word);
                    Self {
                        name: word.to_owned(),
                        kind: if is_key { "key" } else { "string" },
                        ..Self::default()
                    }
                }
                _ => Self {
                    name: word.to_lowercase(),
                    kind: "pure-token",
                    token: Some(word.to_owned()),
                    ..Self::default()
                },
            };
            next.is_multiple |= words.next_if_eq(&"...").is_some();
            let takes_token = next.token.is_none() && !next.is_optional && next.kind != "oneof";
            if let Some(last) =
                all.pop_if(|it| takes_token && it.kind == "pure-token" && !it.is_optional)
            {
                next.token = last.token;
            }
            all.push(next);
        }
        all
    }

    /// Parses alternatives, and the bracket after them.
    fn choice<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>) -> Self {
        let mut alternatives = vec![Self::group("block", Self::sequence(words))];
        while words.next() == Some("|") {
            alternatives.push(Self::group("block", Self::sequence(words)));
        }
        Self::group("oneof", alternatives)
    }

    fn group(kind: &'static str, mut parts: Vec<Self>) -> Self {
        match parts.len() {
            1 => parts.remove(0),
            _ => Self {
                name: Vec::from_iter(parts.iter().map(|it| it.name.as_str())).join("-"),
                kind,
                parts,
                ..Self::default()
            },
        }
    }

    fn describe_all(arguments: &[Self]) -> Reply {
        let describe = |argument: &Self| {
            let flags = [
                (argument.is_optional, "optional"),
                (argument.is_multiple, "multiple"),
            ];
            let flags = Vec::from_iter(
                flags
                    .into_iter()
                    .filter(|it| it.0)
                    .map(|it| Reply::Status(it.1)),
            );
            let mut fields = vec![
                ("name", Reply::text(&argument.name)),
                ("type", Reply::text(argument.kind)),
            ];
            fields.extend(argument.token.as_ref().map(|it| ("token", Reply::text(it))));
            fields.extend((!flags.is_empty()).then_some(("flags", Reply::Set(flags))));
            fields.extend(
                (!argument.parts.is_empty())
                    .then(|| ("arguments", Self::describe_all(&argument.parts))),
            );
            Reply::fields(fields)
        };
        Reply::Array(arguments.iter().map(describe).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{super::table, *};

    #[test]
    fn each_command_and_subcommand_has_a_page() {
        let commands = PAGES
            .iter()
            .map(|page| page.name)
            .filter(|name| !name.contains('|'));
        assert_eq!(
            BTreeSet::from_iter(commands),
            table::rows().map(|row| row.name).collect()
        );
        for row in table::rows().filter(|row| subcommands(row.name).count() > 0) {
            let documented =
                BTreeSet::from_iter(subcommands(row.name).map(|(name, _)| name.to_uppercase()));
            assert_eq!(
                documented,
                row.options
                    .split(' ')
                    .filter(|it| *it != "HELP")
                    .map(str::to_owned)
                    .collect()
            );
            assert!(
                table::parse(&Arguments::of_parts(&[row.name, "help"])).is_ok(),
                "{}",
                row.name
            );
        }
    }
}
