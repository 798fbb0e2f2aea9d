//! Finds the imports between the modules of a crate.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// Path of a module, as the list of names from the root of its crate.
pub(crate) type Module = Vec<String>;

pub(crate) struct Crate {
    /// The paths that each module names.
    uses: BTreeMap<Module, Vec<Vec<String>>>,
    /// Maps a module and a name that it re-exports to the path of the original item.
    reexports: BTreeMap<(Module, String), Vec<String>>,
}

/// Converts a file path to a module. Both `a/b.rs` and `a/b/mod.rs` are `a::b`, and the crate root is the empty path.
fn module(path: &str) -> Module {
    let names = Path::new(path).with_extension("");
    let names = names.iter().map(|name| name.to_string_lossy().into_owned());
    names
        .filter(|name| !matches!(name.as_str(), "mod" | "lib" | "main"))
        .collect()
}

impl Crate {
    /// `sources` has each file's path below `src`, and its text.
    pub(crate) fn new(sources: impl Iterator<Item = (String, String)>) -> Self {
        let (mut uses, mut reexports) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for (file, text) in sources {
            let module = module(&file);
            let used = uses.entry(module.clone()).or_default();
            for (is_public, path) in imports(&text) {
                if let (true, Some(name)) = (is_public, path.last()) {
                    reexports.insert((module.clone(), name.clone()), path.clone());
                }
                used.push(path);
            }
        }
        Self { uses, reexports }
    }

    /// Each module with each module that defines an item that it imports.
    pub(crate) fn edges(&self) -> BTreeSet<(Module, Module)> {
        let mut edges = BTreeSet::new();
        for (from, paths) in &self.uses {
            let targets = paths.iter().filter_map(|path| self.target(from, path, 0));
            edges.extend(targets.map(|to| (from.clone(), to)));
        }
        edges
    }

    /// Each top-level module with the names that its files import from the root of the crate.
    pub(crate) fn of_top_level_modules(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut found: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (module, paths) in &self.uses {
            let Some(top) = module.first() else { continue };
            let from_root = paths.iter().filter(|path| path[0] == "crate");
            let names = from_root.filter_map(|path| Some(path.get(1)?.as_str()));
            found.entry(top.as_str()).or_default().extend(names);
        }
        found
    }

    /// Returns the module that defines the item `path`, which the module `from` imports. `hops` counts the re-exports
    /// that were followed so far.
    fn target(&self, from: &Module, path: &[String], hops: usize) -> Option<Module> {
        let mut names = path.iter().peekable();
        let mut at = match path.first()?.as_str() {
            "crate" => Module::new(),
            _ => from.clone(),
        };
        while let Some(name) =
            names.next_if(|name| matches!(name.as_str(), "crate" | "self" | "super"))
        {
            if name == "super" {
                at.pop();
            }
        }
        let is_outside = path.len() == names.len() && !self.has(&at, &path[0]);
        while let Some(name) = names.next_if(|name| self.has(&at, name)) {
            at.push(name.clone());
        }
        if is_outside || hops > 8 {
            return None;
        }
        let item = names.next().map(|name| (at.clone(), name.clone()));
        match item.and_then(|item| self.reexports.get(&item)) {
            Some(origin) if origin != path => self.target(&at, origin, hops + 1).or(Some(at)),
            Some(_) | None => Some(at),
        }
    }

    fn has(&self, module: &Module, child: &str) -> bool {
        let child = [module.as_slice(), &[child.to_owned()]].concat();
        self.uses.contains_key(&child)
    }
}

/// Returns the imports of a source, and whether each one is a re-export. Paths in expressions and types count as
/// imports.
fn imports(text: &str) -> Vec<(bool, Vec<String>)> {
    let mut found = Vec::new();
    for statement in text.split(';') {
        let (before, tree) = statement.rsplit_once("use ").unwrap_or_default();
        let visibility = before.lines().last().unwrap_or_default().trim();
        if !tree.is_empty() && (visibility.is_empty() || visibility.starts_with("pub")) {
            let mut paths = Vec::new();
            expand(&[], tree, &mut paths);
            found.extend(paths.into_iter().map(|path| (!visibility.is_empty(), path)));
            continue;
        }
        let statement = statement.replace("pub(in crate::", "pub(in ");
        let words = statement.split(|it: char| !it.is_alphanumeric() && !"_:".contains(it));
        let paths = words.filter(|word| word.starts_with("crate::") || word.starts_with("super::"));
        found.extend(paths.map(|path| (false, path.split("::").map(str::to_owned).collect())));
    }
    found
}

/// Expands `a::{b, c::{d, e}}` to `a::b`, `a::c::d` and `a::c::e`.
fn expand(before: &[String], tree: &str, paths: &mut Vec<Vec<String>>) {
    let (path, group) = tree
        .split_once('{')
        .map_or((tree, None), |(path, group)| (path, Some(group)));
    let path = path.split(" as ").next().unwrap_or_default();
    let names = path
        .split("::")
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let path = [before, &names.map(str::to_owned).collect::<Vec<_>>()].concat();
    let Some(group) = group.and_then(|group| group.rsplit_once('}')) else {
        paths.push(path);
        return;
    };
    let (mut depth, mut begun) = (0, 0);
    for (at, character) in group.0.char_indices().chain([(group.0.len(), ',')]) {
        match character {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                let item = group.0[begun..at].trim();
                if !item.is_empty() {
                    expand(&path, item, paths);
                }
                begun = at + 1;
            }
            _ => {}
        }
    }
}
