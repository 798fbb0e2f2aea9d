//! Finds circular imports between files. Two files may import each other only if one is a submodule of the other, at
//! any depth.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// Path of a module, as the list of names from the root of its crate.
type Module = Vec<String>;

struct Crate {
    texts: BTreeMap<Module, String>,
    /// Maps a module and a name that it re-exports to the path of the original item.
    reexports: BTreeMap<(Module, String), Vec<String>>,
}

/// Returns the pairs of modules that import each other. `sources` maps each file's path below `src` to its text.
pub(crate) fn circles(sources: BTreeMap<String, String>) -> Vec<String> {
    let texts = sources.into_iter();
    let texts = texts.map(|(path, text)| (module(&path), text)).collect();
    let mut known = Crate {
        texts,
        reexports: BTreeMap::new(),
    };
    let mut uses: BTreeMap<Module, Vec<Vec<String>>> = BTreeMap::new();
    for (module, text) in &known.texts {
        let mut used = Vec::new();
        for (is_public, path) in imports(text) {
            if let (true, Some(name)) = (is_public, path.last()) {
                let key = (module.clone(), name.clone());
                known.reexports.insert(key, path.clone());
            }
            used.push(path);
        }
        uses.insert(module.clone(), used);
    }
    let below: BTreeMap<&Module, BTreeSet<Module>> = uses
        .iter()
        .map(|(from, paths)| {
            let targets = paths.iter().filter_map(|path| known.target(from, path, 0));
            (from, targets.collect())
        })
        .collect();
    let mut found = Vec::new();
    for (from, targets) in &below {
        for to in targets {
            let is_unit = from.starts_with(to) || to.starts_with(from);
            let goes_back = below.get(to).is_some_and(|back| back.contains(*from));
            if *from < to && goes_back && !is_unit {
                found.push(format!("{} and {}", from.join("::"), to.join("::")));
            }
        }
    }
    found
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
        self.texts.contains_key(&child)
    }
}

/// Returns the imports of a source, and whether each one is a re-export.
fn imports(text: &str) -> Vec<(bool, Vec<String>)> {
    let mut found = Vec::new();
    for statement in text.split(';') {
        let Some((before, tree)) = statement.rsplit_once("use ") else {
            continue;
        };
        let visibility = before.lines().last().unwrap_or_default().trim();
        if visibility.is_empty() || visibility.starts_with("pub") {
            let mut paths = Vec::new();
            expand(&[], tree, &mut paths);
            found.extend(paths.into_iter().map(|path| (!visibility.is_empty(), path)));
        }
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
