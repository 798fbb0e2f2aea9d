//! Lists, for serde's `deserialize_with`. The elements may also be in one string, separated by commas.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{Error, IntoDeserializer as _, SeqAccess, Visitor},
};

/// Reads a list, or one string with elements separated by commas. Ignores empty elements.
pub(super) fn one_or_many<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_any(OneOrMany {
        split: |text| text.split(',').collect(),
        elements: PhantomData,
    })
}

/// Reads a list of `name=value` pairs, or one string in which commas separate the pairs. In a string, a comma that is
/// not followed by another `name=` is part of the value. A name consists of letters, digits and `._-/`.
pub(super) fn attributes<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_any(OneOrMany {
        split: split_attributes,
        elements: PhantomData,
    })
}

fn split_attributes(text: &str) -> Vec<&str> {
    let (mut attributes, mut start) = (Vec::new(), 0);
    for (comma, _) in text.match_indices(',') {
        let rest = text[comma..].trim_start_matches(|c: char| c == ',' || c.is_whitespace());
        let next = rest.split(',').next().unwrap_or_default();
        let is_attribute = next.split_once('=').is_some_and(|(name, _)| {
            let name = name.trim();
            let is_valid_in_name = |c: char| c.is_alphanumeric() || "._-/".contains(c);
            !name.is_empty() && name.chars().all(is_valid_in_name)
        });
        if rest.is_empty() || is_attribute {
            attributes.push(&text[start..comma]);
            start = comma + 1;
        }
    }
    attributes.push(&text[start..]);
    attributes
}

struct OneOrMany<T> {
    /// Splits a string into elements.
    split: fn(&str) -> Vec<&str>,
    elements: PhantomData<T>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for OneOrMany<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a list of strings")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<T>, E> {
        let elements = (self.split)(text).into_iter();
        elements.filter_map(element).collect()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
        let mut elements = Vec::new();
        while let Some(Element(element)) = list.next_element()? {
            elements.extend(element);
        }
        Ok(elements)
    }
}

/// An element of a list. `None` if it is empty.
struct Element<T>(Option<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Element<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        let read = text.as_deref().and_then(element).transpose();
        read.map(Self)
    }
}

fn element<'de, T: Deserialize<'de>, E: Error>(text: &str) -> Option<Result<T, E>> {
    let text = text.trim();
    (!text.is_empty()).then(|| T::deserialize(text.to_owned().into_deserializer()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comma_separates_attributes_only_before_another_name() {
        for (text, attributes) in [
            ("team=cache, search", vec!["team=cache, search"]),
            ("team=cache,place=a%20b", vec!["team=cache", "place=a%20b"]),
            ("a=1, b = 2,", vec!["a=1", " b = 2", ""]),
            ("a=x, y, b=z", vec!["a=x, y", " b=z"]),
            ("a=x,y z=1", vec!["a=x,y z=1"]),
            ("a=", vec!["a="]),
            ("url=http://x/?a=1,2&b=3", vec!["url=http://x/?a=1,2&b=3"]),
            ("a=1,k8s.io/b-c_d=2", vec!["a=1", "k8s.io/b-c_d=2"]),
        ] {
            assert_eq!(split_attributes(text), attributes, "{text}");
        }
    }
}
