//! The *scope* of an attempt includes all keys that its commands on all keys could have found. The attempt leases it.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{key::Database, pattern::Pattern, resp::commands::command::Question};

const ALL_KEYS: Pattern = Pattern(Bytes::from_static(b"*"));

#[derive(Default)]
pub(super) struct Scope {
    databases: BTreeSet<Database>,
    pattern: Option<Pattern>,
}

impl Scope {
    /// Adds the keys of a question. Returns whether the scope has grown.
    pub(super) fn add(&mut self, database: Database, question: &Question) -> bool {
        let asked = match question {
            Question::Keys(pattern) => Some(pattern.clone()),
            Question::Scan(options) => options.pattern.clone(),
            _ => None,
        };
        let asked = asked.unwrap_or(ALL_KEYS);
        let pattern = Some(union(self.pattern.as_ref().unwrap_or(&asked), &asked));
        let is_wider = pattern != self.pattern;
        self.pattern = pattern;
        self.databases.insert(database) || is_wider
    }

    /// `None` if the scope is empty.
    pub(super) fn parts(&self) -> Option<(Vec<Database>, Pattern)> {
        let databases = Vec::from_iter(self.databases.iter().copied());
        Some((databases, self.pattern.clone()?))
    }
}

/// A pattern that matches at least the names that one of these matches.
fn union(first: &Pattern, second: &Pattern) -> Pattern {
    if first == second {
        return first.clone();
    }
    let pairs = first.0.iter().zip(&second.0);
    let common = pairs.take_while(|(a, b)| a == b && !br"*?[\".contains(a));
    Pattern(common.map(|it| *it.0).chain(*b"*").collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_grows_only_if_it_lacks_keys_of_a_question() {
        let (mut scope, database) = (Scope::default(), Database::new(0).unwrap());
        for (asked, has_grown, expected) in [
            ("page:*:1", true, "page:*:1"),
            ("page:*:1", false, "page:*:1"),
            ("page:*:2", true, "page:*"),
            (r"page\:1", true, "page*"),
            ("page:[12]", false, "page*"),
            ("pa?e", true, "pa*"),
            ("*a", true, "*"),
            ("", false, "*"),
        ] {
            let question = Question::Keys(Pattern(asked.to_owned().into()));
            assert_eq!(scope.add(database, &question), has_grown, "{asked}");
            assert_eq!(scope.parts().unwrap().1.0, expected);
        }
        assert!(scope.add(Database::new(1).unwrap(), &Question::Count));
    }
}
