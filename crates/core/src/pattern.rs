//! Glob-style patterns: `*`, `?`, `[a-z]`, `[^a]`, and `\` to escape the next character.

use bytes::Bytes;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pattern(pub Bytes);

impl Pattern {
    /// The longest literal prefix, with which every matching name begins.
    pub fn prefix(&self) -> Bytes {
        let (mut prefix, mut rest) = (Vec::new(), &self.0[..]);
        loop {
            rest = match rest {
                [] | [b'*' | b'?' | b'[', ..] => return prefix.into(),
                [b'\\', escaped, after @ ..] => {
                    prefix.push(*escaped);
                    after
                }
                [byte, after @ ..] => {
                    prefix.push(*byte);
                    after
                }
            };
        }
    }

    /// Whether the whole name matches. Takes at most quadratic time: the product of the lengths of pattern and name.
    pub fn matches(&self, name: &[u8]) -> bool {
        let (mut pattern, mut rest) = (&self.0[..], name);
        // For backtracking: the pattern after the last star, and the part of the name that follows the bytes matched by
        // the star. After a mismatch, the star matches one byte more.
        let mut star: Option<(&[u8], &[u8])> = None;
        loop {
            if let [b'*', after @ ..] = pattern {
                star = Some((after, rest));
                pattern = after;
                continue;
            }
            if let Some((byte, after_name)) = rest.split_first() {
                if let Some(after) = match_one(pattern, *byte) {
                    (pattern, rest) = (after, after_name);
                    continue;
                }
            } else if pattern.is_empty() {
                return true;
            }
            match star {
                Some((after, [_, later @ ..])) => {
                    star = Some((after, later));
                    (pattern, rest) = (after, later);
                }
                Some((_, [])) | None => return false,
            }
        }
    }
}

/// Matches one byte. Returns the rest of the pattern, or `None` if the byte does not match.
fn match_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', after @ ..] => Some(after),
        [b'[', class @ ..] => {
            let (is_in, after) = match_class(class, byte);
            is_in.then_some(after)
        }
        [b'\\', escaped, after @ ..] => (*escaped == byte).then_some(after),
        [same, after @ ..] => (*same == byte).then_some(after),
    }
}

/// Matches one byte against a character class that starts after its `[`. Returns whether it matches, and the pattern
/// after the class. A class without `]` extends to the end of the pattern.
fn match_class(class: &[u8], byte: u8) -> (bool, &[u8]) {
    let (is_negated, mut rest) = match class {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, class),
    };
    let mut is_in = false;
    loop {
        rest = match rest {
            [] => break,
            [b']', after @ ..] => {
                rest = after;
                break;
            }
            [b'\\', escaped, after @ ..] => {
                is_in |= *escaped == byte;
                after
            }
            [first, b'-', last, after @ ..] => {
                is_in |= (*first.min(last)..=*first.max(last)).contains(&byte);
                after
            }
            [one, after @ ..] => {
                is_in |= *one == byte;
                after
            }
        };
    }
    (is_in != is_negated, rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, prefix, matching, others) in [
            ("*", "", &["", "a"][..], &[][..]),
            ("a:*", "a:", &["a:", "a:b"], &["a", "b:a:"]),
            ("*b*d", "", &["bd", "abcd", "bbdd"], &["abc", "db"]),
            ("a?c", "a", &["abc"], &["ac", "abbc"]),
            ("[a-c^]x", "", &["ax", "^x"], &["dx", "x"]),
            ("[^ab]", "", &["c"], &["a", ""]),
            (r"a\*[\]]", "a*", &["a*]"], &["ab]", r"a\*]"]),
            ("a[", "a", &[], &["a", "a["]),
            ("key", "key", &["key"], &["keys", "ke"]),
        ] {
            let pattern = Pattern(pattern.into());
            assert_eq!(pattern.prefix(), prefix);
            let matches = |name: &&str| pattern.matches(name.as_bytes());
            assert!(matching.iter().all(matches), "{pattern:?}");
            assert!(!others.iter().any(matches), "{pattern:?}");
        }
    }

    #[test]
    fn matching_time_is_not_exponential() {
        let pattern = Pattern("*a".repeat(50).into());
        assert!(!pattern.matches("b".repeat(5_000).as_bytes()));
        assert!(!pattern.matches(format!("{}b", "a".repeat(5_000)).as_bytes()));
    }
}
