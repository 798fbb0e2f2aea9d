//! Invisible characters and lookalikes of ASCII characters, such as non-breaking spaces and typographic quotes. They
//! come from editors, chats and web pages, and YAML treats them as letters.

/// An invisible or lookalike character, and its position.
pub(super) struct Confusable {
    /// Line number, from 1.
    pub(super) line: u64,
    /// Column in characters, from 1.
    pub(super) column: u64,
    letter: char,
    name: &'static str,
    /// The ASCII character to use instead. Empty for invisible characters, which should be deleted.
    replacement: &'static str,
}

/// Name and replacement of a confusable character.
fn confusable(letter: char) -> Option<(&'static str, &'static str)> {
    Some(match letter {
        '\u{a0}' | '\u{202f}' => ("a non-breaking space", " "),
        '\u{200b}' => ("a zero-width space", ""),
        '\u{feff}' => ("a byte order mark", ""),
        '\u{ad}' | '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' => {
            ("an invisible character", "")
        }
        '\u{2060}' | '\u{2066}'..='\u{2069}' => ("an invisible character", ""),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => ("a typographic space", " "),
        '\u{201c}'..='\u{201f}' | '\u{ff02}' => ("a typographic quote", "\""),
        '\u{2018}'..='\u{201b}' | '\u{ff07}' => ("a typographic quote", "'"),
        '\u{2010}'..='\u{2014}' | '\u{2212}' => ("a typographic dash", "-"),
        '\u{ff1a}' | '\u{fe55}' | '\u{a789}' => ("a typographic colon", ":"),
        _ => return None,
    })
}

impl Confusable {
    /// Names the character, and says how to correct it.
    pub(super) fn message(&self) -> String {
        let code = u32::from(self.letter);
        let name = self.name;
        match self.replacement {
            "" => format!("{name} (U+{code:04X}): delete it"),
            " " => format!("{name} (U+{code:04X}): replace it with an ordinary space"),
            replacement => format!("{name} (U+{code:04X}): replace it with {replacement}"),
        }
    }

    /// Whether the character is invisible or looks like a space.
    pub(super) fn is_invisible(&self) -> bool {
        ["", " "].contains(&self.replacement)
    }
}

/// All invisible and lookalike characters outside comments.
pub(super) fn confusables(text: &str) -> impl Iterator<Item = Confusable> {
    let lines = (1..).zip(text.lines());
    lines.flat_map(|(line, text)| {
        let letters = (1..).zip(split_comment(text).0.chars());
        letters.filter_map(move |(column, letter)| {
            let (name, replacement) = confusable(letter)?;
            Some(Confusable {
                line,
                column,
                letter,
                name,
                replacement,
            })
        })
    })
}

/// Replaces lookalike characters by ASCII characters, and removes invisible characters and comments. Does not change
/// line numbers.
pub(super) fn with_ascii(text: &str) -> String {
    let mut replacement = String::with_capacity(text.len());
    for line in text.lines() {
        for letter in split_comment(line).0.chars() {
            match confusable(letter) {
                Some((_, ascii)) => replacement.push_str(ascii),
                None => replacement.push(letter),
            }
        }
        replacement.push('\n');
    }
    replacement
}

/// Splits a line into its content and its comment, which starts with a `#` at the start of the line or after a blank.
pub(super) fn split_comment(line: &str) -> (&str, &str) {
    let begins_comment = |&(at, _): &(usize, &str)| at == 0 || line[..at].ends_with([' ', '\t']);
    let comment = line.match_indices('#').find(begins_comment);
    line.split_at(comment.map_or(line.len(), |(at, _)| at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confusable_characters_are_found_outside_comments() {
        let text = "a: 1 # \u{a0}\n#\u{200b}\n\u{a0}b: “c”\n";
        let found: Vec<_> = confusables(text).map(|it| (it.line, it.column)).collect();
        assert_eq!(found, [(3, 1), (3, 5), (3, 7)]);
        assert_eq!(with_ascii(text), "a: 1 \n\n b: \"c\"\n");
        let message = confusables(text).next().unwrap().message();
        assert!(
            message.contains("a non-breaking space (U+00A0)"),
            "{message}"
        );
    }

    #[test]
    fn letters_of_any_language_are_accepted() {
        assert_eq!(confusables("zone: München\nname: 東京-é\n").count(), 0);
    }
}
