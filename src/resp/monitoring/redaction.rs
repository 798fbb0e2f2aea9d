//! Hides credentials in the commands that SLOWLOG and MONITOR show.

use crate::resp::wire::parser::Arguments;

/// The name and the arguments of a command, with `(redacted)` in place of each argument that can be a credential. The
/// command need not be valid.
pub(super) fn redacted(command: &Arguments) -> impl Iterator<Item = &[u8]> {
    let is = |index, word: &str| command.get(index).eq_ignore_ascii_case(word.as_bytes());
    let shown = if is(0, "auth") {
        1
    } else if is(0, "hello") {
        2 + usize::from(is(2, "auth") && !is(1, "auth"))
    } else if is(0, "config") && is(1, "set") {
        3
    } else {
        usize::MAX
    };
    let arguments = command.from(0).enumerate();
    arguments.map(move |(index, it)| {
        if index < shown {
            it
        } else {
            b"(redacted)".as_slice()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_hidden_in_valid_and_invalid_commands() {
        for (command, expected) in [
            ("Auth secret", "Auth *"),
            ("auth user secret more", "auth * * *"),
            ("HELLO 3 AUTH user secret", "HELLO 3 AUTH * *"),
            ("hello auth user secret", "hello auth * *"),
            ("hello 3 setname a auth user secret", "hello 3 * * * * *"),
            ("config set requirepass secret", "config set requirepass *"),
            ("set auth value", "set auth value"),
        ] {
            let command = Arguments::of_parts(&command.split(' ').collect::<Vec<_>>());
            let shown: Vec<_> = redacted(&command).map(String::from_utf8_lossy).collect();
            assert_eq!(shown.join(" "), expected.replace('*', "(redacted)"));
        }
    }
}
