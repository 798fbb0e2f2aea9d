//! Inline commands: lines of text with arguments separated by spaces, as typed in telnet. Quoted arguments can contain
//! spaces.

/// Splits an inline command into its arguments. `None` if a quote is not closed, or if its closing quote is followed by
/// anything other than a space.
pub(crate) fn split_words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut words, mut rest) = (Vec::new(), line);
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return Some(words);
        }
        let mut word = Vec::new();
        rest = loop {
            match rest {
                [] => break rest,
                [first, ..] if first.is_ascii_whitespace() => break rest,
                [b'"', quoted @ ..] => break end_quote(double_quoted(quoted, &mut word)?)?,
                [b'\'', quoted @ ..] => break end_quote(single_quoted(quoted, &mut word)?)?,
                [byte, after @ ..] => {
                    word.push(*byte);
                    rest = after;
                }
            }
        };
        words.push(word);
    }
}

/// Checks that a closing quote is followed by a space or the end of the line.
fn end_quote(rest: &[u8]) -> Option<&[u8]> {
    let is_apart = rest.first().is_none_or(u8::is_ascii_whitespace);
    is_apart.then_some(rest)
}

/// Appends a double-quoted string to `word`. Returns the text after the closing quote.
fn double_quoted<'a>(mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        rest = match rest {
            [] => return None,
            [b'"', after @ ..] => return Some(after),
            [b'\\', b'x', high, low, after @ ..]
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let digit = |digit: &u8| char::from(*digit).to_digit(16).unwrap_or_default();
                let byte = digit(high) * 16 + digit(low);
                word.push(u8::try_from(byte).unwrap_or_default());
                after
            }
            [b'\\', escaped, after @ ..] => {
                word.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 0x08,
                    b'a' => 0x07,
                    other => *other,
                });
                after
            }
            [byte, after @ ..] => {
                word.push(*byte);
                after
            }
        };
    }
}

/// Appends a single-quoted string to `word`. Returns the text after the closing quote.
fn single_quoted<'a>(mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        rest = match rest {
            [] => return None,
            [b'\'', after @ ..] => return Some(after),
            [b'\\', b'\'', after @ ..] => {
                word.push(b'\'');
                after
            }
            [byte, after @ ..] => {
                word.push(*byte);
                after
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_arguments_can_contain_spaces() {
        for (line, expected) in [
            ("", Some(vec![])),
            ("  a\tb ", Some(vec!["a", "b"])),
            (r#""a b" 'c\'d' "\x41\n""#, Some(vec!["a b", "c'd", "A\n"])),
            (r#"a"b""#, Some(vec!["ab"])),
            (r#""a"b"#, None),
            (r#""a"#, None),
            ("'a", None),
        ] {
            let words = split_words(line.as_bytes());
            let expected: Option<Vec<Vec<u8>>> = expected.map(|all| {
                all.into_iter()
                    .map(|word| word.as_bytes().to_vec())
                    .collect()
            });
            assert_eq!(words, expected, "{line}");
        }
    }
}
