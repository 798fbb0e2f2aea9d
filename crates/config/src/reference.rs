//! All sections and fields by path, in the order of `shard-cache config example`, and suggestions for unknown paths.

use std::sync::LazyLock;

use super::{
    environment::PREFIX,
    fields::Config,
    sections_macro::{Section as _, Setting},
};

/// A section or a field.
pub(super) struct Entry {
    pub(super) path: String,
    pub(super) setting: &'static Setting,
}

impl Entry {
    pub(super) fn is_field(&self) -> bool {
        self.setting.children.is_empty()
    }

    /// JSON pointer to the value in the configuration.
    pub(super) fn pointer(&self) -> String {
        format!("/{}", self.path.replace('.', "/"))
    }

    /// The flag that sets this field, and the variable that is named after the flag. `None` if the field has no flag.
    fn short_names(&'static self) -> Option<ShortNames> {
        let flag = self.setting.flag?;
        Some(ShortNames {
            flag,
            variable: format!("{PREFIX}{}", flag.replace('-', "_").to_uppercase()),
            path: &self.path,
        })
    }
}

/// The flag of a field, and the variable that is named after it, such as `grpc-port` and `SHARD_CACHE_GRPC_PORT`.
pub struct ShortNames {
    /// Flag of `serve`, without dashes.
    pub flag: &'static str,
    pub variable: String,
    pub(super) path: &'static str,
}

pub fn short_names() -> impl Iterator<Item = ShortNames> {
    ENTRIES.iter().filter_map(Entry::short_names)
}

pub(super) static ENTRIES: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let mut entries = Vec::new();
    add("", Config::SETTINGS, &mut entries);
    entries
});

fn add(prefix: &str, settings: &'static [Setting], entries: &mut Vec<Entry>) {
    for setting in settings {
        let path = format!("{prefix}{}", setting.name);
        let children = format!("{path}.");
        entries.push(Entry { path, setting });
        add(&children, setting.children, entries);
    }
}

pub(super) fn find(path: &str) -> Option<&'static Entry> {
    ENTRIES.iter().find(|entry| entry.path == path)
}

pub(super) fn is_field(path: &str) -> bool {
    find(path).is_some_and(Entry::is_field)
}

/// Whether a field can change while the node runs.
pub fn is_live(path: &str) -> bool {
    find(path).is_some_and(|entry| entry.setting.is_live)
}

pub(super) fn fields() -> impl Iterator<Item = &'static str> {
    let fields = ENTRIES.iter().filter(|entry| entry.is_field());
    fields.map(|entry| entry.path.as_str())
}

/// The field that is most similar to an unknown path, if any.
pub(super) fn nearest_field(path: &str) -> Option<&'static str> {
    let leaf = path.rsplit_once('.').map_or(path, |(_, leaf)| leaf);
    by_name(leaf).or_else(|| nearest(path, fields()))
}

/// The candidate that is most similar to `given`, if any.
pub(super) fn nearest<'a>(
    given: &str,
    candidates: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    /// Lowest Jaro-Winkler similarity of a suggestion.
    const SIMILARITY_MIN: f64 = 0.75;
    candidates
        .map(|candidate| (strsim::jaro_winkler(given, candidate), candidate))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, candidate)| candidate)
}

/// Path of the field with this name in any section. `None` if there are none or several.
pub(super) fn by_name(name: &str) -> Option<&'static str> {
    let mut same =
        fields().filter(|path| path.rsplit_once('.').is_some_and(|(_, leaf)| leaf == name));
    let first = same.next()?;
    same.next().is_none().then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_paths_are_suggested() {
        assert_eq!(
            nearest("server.grpc.prt", fields()),
            Some("server.grpc.port")
        );
        assert_eq!(nearest("xyzzy", fields()), None);
    }
}
