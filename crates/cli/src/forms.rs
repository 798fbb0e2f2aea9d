//! Parsers that ignore case and surrounding whitespace, and treat environment variables without a value as absent.

use std::ffi::OsStr;

use clap::{
    Arg, Command, ValueEnum,
    builder::{EnumValueParser, PossibleValue, Resettable, TypedValueParser},
};

use crate::config::environment;

/// Makes a command and its subcommands ignore the case of argument values, and treat blank environment variables as
/// absent.
pub fn lenient(command: Command) -> Command {
    let argument = |argument: Arg| {
        let is_blank = argument.get_env().is_some_and(environment::is_blank);
        let has_value = argument.get_action().takes_values();
        let argument = argument.ignore_case(has_value);
        if is_blank {
            argument.env(Resettable::Reset)
        } else {
            argument
        }
    };
    command.mut_args(argument).mut_subcommands(lenient)
}

/// Makes a command and its subcommands ignore environment variables with invalid values. Adds a warning about each to
/// `ignored`.
pub fn ignore_invalid_variables(command: Command, ignored: &mut Vec<String>) -> Command {
    let command = command.mut_args(|argument| {
        let probe = Command::new("probe").arg(argument.clone().required(false));
        if probe.try_get_matches_from(["probe"]).is_ok() {
            return argument;
        }
        let variable = argument.get_env().unwrap_or_default().to_string_lossy();
        let warning = format!("{variable} has an invalid value and is ignored");
        if !ignored.contains(&warning) {
            ignored.push(warning);
        }
        argument.env(Resettable::Reset)
    });
    command.mut_subcommands(|subcommand| ignore_invalid_variables(subcommand, ignored))
}

/// Parses a variant of the enum `T`.
pub(crate) fn keyword<T: ValueEnum + Clone + Send + Sync + 'static>() -> Trimmed<EnumValueParser<T>>
{
    Trimmed(EnumValueParser::new())
}

/// A parser that removes whitespace around a value, and passes the rest to the inner parser.
#[derive(Clone, Debug)]
pub struct Trimmed<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for Trimmed<P> {
    type Value = P::Value;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<P::Value, clap::Error> {
        let trimmed = value.to_str().map_or(value, |text| OsStr::new(text.trim()));
        self.0.parse_ref(command, argument, trimmed)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, PartialEq, Debug, ValueEnum)]
    enum Level {
        One,
        All,
    }

    #[test]
    fn keywords_are_parsed_in_any_case_and_with_whitespace_around_them() {
        let level = Arg::new("level")
            .long("level")
            .value_parser(keyword::<Level>());
        let command = lenient(Command::new("c").subcommand(Command::new("get").arg(level)));
        for (text, expected) in [("one", Level::One), (" ALL ", Level::All)] {
            let matches = command
                .clone()
                .get_matches_from(["c", "get", "--level", text]);
            let get = matches.subcommand_matches("get").unwrap();
            assert_eq!(get.get_one::<Level>("level"), Some(&expected));
        }
        let refused = command.try_get_matches_from(["c", "get", "--level=two"]);
        assert!(refused.unwrap_err().to_string().contains("one, all"));
    }
}
