//! Finds the positions of the values in a YAML file, and inserts defaults for keys without a value.
//!
//! A key without a value (`server:`, `port: ~`, `port: ""`) means the default. Such keys often remain when the fields
//! of a section are commented out. The defaults are inserted into the text before it is parsed into a `Config`. An
//! insertion adds no lines, so errors keep their positions, except for values that follow on the same line.

use std::{collections::BTreeMap, fmt, ops::Range};

use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;
use serde_saphyr::{Span, Spanned};

use super::reference;

/// Explicit forms of an absent value. Templates often leave empty quotes.
const ABSENT_VALUES: [&str; 6] = ["~", "null", "Null", "NULL", "\"\"", "''"];

/// A document as sections and positions, without the values.
pub(super) enum Tree {
    Section(Vec<(Spanned<String>, Spanned<Tree>)>),
    Value,
    Empty,
}

impl Tree {
    /// Line and column of each value, by path.
    pub(super) fn positions(&self) -> BTreeMap<String, (u64, u64)> {
        let mut positions = BTreeMap::new();
        self.visit("", &mut |path, _, value| match value.value {
            Self::Value => {
                let position = (value.referenced.line(), value.referenced.column());
                positions.insert(path.to_owned(), position);
            }
            Self::Section(_) | Self::Empty => {}
        });
        positions
    }

    /// Inserts the defaults of sections and fields without a value into the text of the document.
    pub(super) fn with_defaults(&self, text: &str, defaults: &Value) -> String {
        let mut gaps = BTreeMap::new();
        self.visit("", &mut |path, key, value| {
            if let (Self::Empty, Some(default)) = (&value.value, default(path, defaults))
                && let Some(gap) = gap(text, key, value)
            {
                gaps.insert(gap.start, (gap.end, default));
            }
        });
        let (mut with_defaults, mut from) = (String::with_capacity(text.len()), 0);
        for (start, (end, default)) in gaps {
            with_defaults.push_str(&text[from..start]);
            with_defaults.push_str(&format!(" {default} "));
            from = end;
        }
        with_defaults.push_str(&text[from..]);
        with_defaults
    }

    /// Calls `visitor` with path, key and value of everything below this section, parents first.
    fn visit(&self, path: &str, visitor: &mut impl FnMut(&str, &Spanned<String>, &Spanned<Self>)) {
        let Self::Section(children) = self else {
            return;
        };
        for (key, child) in children {
            let path = if path.is_empty() {
                key.value.clone()
            } else {
                format!("{path}.{}", key.value)
            };
            visitor(&path, key, child);
            child.value.visit(&path, visitor);
        }
    }
}

/// Default of a section or field as YAML. `None` if the path does not exist.
fn default(path: &str, defaults: &Value) -> Option<String> {
    match defaults.pointer(&reference::find(path)?.pointer())? {
        Value::Object(_) => Some("{}".to_owned()),
        // JSON is valid YAML.
        value => Some(value.to_string()),
    }
}

/// The range of the text that the default replaces.
///
/// This is the explicit form of an absent value, such as `~`, or else the empty range after the colon. Returns `None`
/// if neither is found. No default is then inserted, and parsing the text into a `Config` reports any error that the
/// missing value causes.
fn gap(text: &str, key: &Spanned<String>, value: &Spanned<Tree>) -> Option<Range<usize>> {
    let range = |span: Span| {
        let start = usize::try_from(span.byte_offset()?).ok()?;
        let length = usize::try_from(span.byte_len()?).ok()?;
        Some(start..start.checked_add(length)?)
    };
    let explicit = range(value.defined.span())?;
    if ABSENT_VALUES.contains(&text.get(explicit.clone())?) {
        return Some(explicit);
    }
    let rest = text.get(range(key.defined.span())?.end..)?;
    let after_colon = rest.trim_start_matches([' ', '\t']).strip_prefix(':')?;
    let start = text.len() - after_colon.len();
    Some(start..start)
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TreeVisitor)
    }
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Tree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Tree, A::Error> {
        let mut children = Vec::new();
        while let Some(entry) = map.next_entry()? {
            children.push(entry);
        }
        Ok(Tree::Section(children))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Tree, A::Error> {
        while list.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Tree::Value)
    }

    fn visit_str<E>(self, text: &str) -> Result<Tree, E> {
        Ok(if text.is_empty() {
            Tree::Empty
        } else {
            Tree::Value
        })
    }

    fn visit_bool<E>(self, _: bool) -> Result<Tree, E> {
        Ok(Tree::Value)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Tree, E> {
        Ok(Tree::Value)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Tree, E> {
        Ok(Tree::Value)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Tree, E> {
        Ok(Tree::Value)
    }

    fn visit_unit<E>(self) -> Result<Tree, E> {
        Ok(Tree::Empty)
    }

    fn visit_none<E>(self) -> Result<Tree, E> {
        Ok(Tree::Empty)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Tree, D::Error> {
        Tree::deserialize(deserializer)
    }
}
