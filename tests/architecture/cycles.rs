//! Finds import cycles between the entries of a folder: cycles of any length that pass through a subfolder, and pairs
//! of files that import each other. A folder imports whatever its files import. A module and its submodules may import
//! each other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::imports::Module;

type Graph<'a> = BTreeMap<&'a [String], BTreeSet<&'a [String]>>;

/// Returns cycles such as `a → b → c → a`.
pub(crate) fn cycles(edges: &BTreeSet<(Module, Module)>) -> Vec<String> {
    let mut graph = Graph::new();
    for (from, to) in edges {
        if let Some(depth) = from.iter().zip(to).position(|(a, b)| a != b) {
            graph
                .entry(&from[..=depth])
                .or_default()
                .insert(&to[..=depth]);
        }
    }
    let modules = || edges.iter().flat_map(|(from, to)| [from, to]);
    let is_folder =
        |module: &[String]| modules().any(|it| it.len() > module.len() && it.starts_with(module));
    let all = graph
        .keys()
        .filter_map(|start| shortest_cycle(&graph, start));
    all.filter(|cycle| is_folder(cycle[0]) || cycle.len() == 3)
        .map(|cycle| cycle.iter().map(|module| module.join("::")).collect())
        .map(|names: Vec<_>| names.join(" → "))
        .collect()
}

/// The modules of a cycle. It begins and ends with `start`.
fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a [String]) -> Option<Vec<&'a [String]>> {
    let (mut paths, mut seen) = (VecDeque::from([vec![start]]), BTreeSet::new());
    while let Some(path) = paths.pop_front() {
        for next in graph.get(path.last()?).into_iter().flatten() {
            let longer = [path.as_slice(), &[*next]].concat();
            if *next == start {
                return Some(longer);
            }
            if seen.insert(next) {
                paths.push_back(longer);
            }
        }
    }
    None
}

#[test]
fn a_cycle_through_different_files_of_two_folders_is_found() {
    let cycles_with = |last: &str| {
        let files = [
            ("a/mod.rs", "pub use self::x::X;"),
            ("a/x.rs", "use super::Parent;"),
            ("a/y.rs", "use crate::{b::x::X, c};"),
            ("b/mod.rs", ""),
            ("b/x.rs", ""),
            ("b/y.rs", "fn f() { super::super::c::f(); }"),
            ("c.rs", last),
        ];
        let sources = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
        cycles(&crate::imports::Crate::new(sources.into_iter()).edges())
    };
    assert_eq!(cycles_with(""), [""; 0]);
    assert_eq!(
        cycles_with("use crate::a::X;"),
        ["a → c → a", "b → c → a → b", "c → a → c"]
    );
}
