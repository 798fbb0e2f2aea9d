//! Accepts Go-style flags with one dash, such as `-grpc-port=8080`. Also makes `serve` the default command.

use std::ffi::OsString;

use clap::Args as _;

use super::serve::ServeArguments;

/// Inserts `serve` if there is no subcommand, and adds the second dash to long flags of `serve`.
pub(super) fn normalize(argv: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut argv: Vec<_> = argv.into_iter().collect();
    let first = argv
        .get(1)
        .and_then(|first| first.to_str())
        .unwrap_or_default()
        .to_owned();
    if argv.len() < 2 || (first.starts_with('-') && !is_help_or_version(&first)) {
        let place = argv.len().min(1);
        argv.insert(place, "serve".into());
    } else if first != "serve" {
        return argv;
    }
    let command = ServeArguments::augment_args(clap::Command::new("serve"));
    let mut flags: Vec<_> = command
        .get_arguments()
        .filter_map(clap::Arg::get_long)
        .collect();
    flags.push("help");
    for argument in argv
        .iter_mut()
        .skip(2)
        .take_while(|argument| *argument != "--")
    {
        let text = argument.to_str().unwrap_or_default();
        let name = text.strip_prefix('-').and_then(|it| it.split('=').next());
        if name.is_some_and(|name| flags.contains(&name)) {
            *argument = format!("-{text}").into();
        }
    }
    argv
}

fn is_help_or_version(argument: &str) -> bool {
    ["-h", "--help", "-V", "--version"].contains(&argument)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(line: &str) -> String {
        let argv = line.split_whitespace().map(OsString::from);
        let argv: Vec<_> = normalize(argv)
            .iter()
            .map(|part| part.to_str().unwrap().to_owned())
            .collect();
        argv.join(" ")
    }

    #[test]
    fn go_style_flags_become_long_flags_of_serve() {
        for (given, expected) in [
            ("sc", "sc serve"),
            (
                "sc -grpc-port=8080 -http-port=8081 -log-level=debug",
                "sc serve --grpc-port=8080 --http-port=8081 --log-level=debug",
            ),
            ("sc -grpc-port 8080", "sc serve --grpc-port 8080"),
            (
                "sc serve -seed=a:1 -seed b:2",
                "sc serve --seed=a:1 --seed b:2",
            ),
            ("sc --grpc-port 1", "sc serve --grpc-port 1"),
            ("sc serve -help", "sc serve --help"),
        ] {
            assert_eq!(normalized(given), expected);
        }
    }

    #[test]
    fn other_commands_and_short_flags_do_not_change() {
        for line in [
            "sc --help",
            "sc -V",
            "sc get key -o json",
            "sc set -config value",
            "sc serve -h",
            "sc serve -unknown-flag=1",
            "sc serve -- -grpc-port=1",
        ] {
            assert_eq!(normalized(line), line);
        }
        assert_eq!(normalize([]), [OsString::from("serve")]);
    }
}
