//! The *scope* of an attempt includes all keys that its commands on all keys could have found. The attempt leases it.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{key::Database, pattern::Pattern, resp::commands::command::Question};

const ALL_KEYS: Pattern = Pattern(Bytes::from_static(b"*"));
/// Owners match each written key against the patterns. More of them are replaced by their common prefix.
const PATTERNS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Scope {
    databases: BTreeSet<Database>,
    patterns: Vec<Pattern>,
}

impl Scope {
    /// Adds the keys of a question. Returns whether the scope has grown.
    pub(super) fn add(&mut self, database: Database, question: &Question) -> bool {
        let asked = match question {
            Question::Keys(pattern) => Some(pattern.clone()),
            Question::Scan(options) => options.pattern.clone(),
            _ => None,
        };
        let mut asked = asked.unwrap_or(ALL_KEYS);
        let is_new = !self.patterns.iter().any(|it| union(it, &asked) == *it);
        if is_new {
            if self.patterns.len() == PATTERNS_MAX {
                asked = (self.patterns.drain(..)).fold(asked, |all, it| union(&all, &it));
            }
            self.patterns.push(asked);
        }
        self.databases.insert(database) || is_new
    }

    /// `None` if the scope is empty.
    pub(super) fn parts(&self) -> Option<(Vec<Database>, Vec<Pattern>)> {
        let databases = Vec::from_iter(self.databases.iter().copied());
        (!databases.is_empty()).then(|| (databases, self.patterns.clone()))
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

    fn add(scope: &mut Scope, pattern: &str) -> bool {
        let question = Question::Keys(Pattern(pattern.to_owned().into()));
        scope.add(Database::new(0).unwrap(), &question)
    }

    #[test]
    fn a_scope_grows_only_if_it_lacks_keys_of_a_question() {
        let mut scope = Scope::default();
        let asked = [
            "*:cart",
            "*:cart",
            "page:*",
            "page:[12]",
            r"page\*",
            "*",
            "",
        ];
        let has_grown = asked.map(|it| add(&mut scope, it));
        assert_eq!(has_grown, [true, false, true, false, true, true, false]);
        assert!(scope.add(Database::new(1).unwrap(), &Question::Count));
    }

    #[test]
    fn many_patterns_become_their_common_prefix() {
        let mut scope = Scope::default();
        assert!((0..=PATTERNS_MAX).all(|it| add(&mut scope, &format!("page:?:{it}"))));
        assert_eq!(scope.parts().unwrap().1, [Pattern("page:*".into())]);
    }
}
