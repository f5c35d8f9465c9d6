//! Imports point one way: the top-level modules of a crate form no cycle, and a cycle inside one
//! has at most three files.

use std::collections::{BTreeMap, BTreeSet};

use crate::source;

const CYCLE_MAX: usize = 3;

/// One file of a crate as others see it.
#[derive(Default)]
struct Module {
    file: String,
    children: BTreeSet<String>,
    /// Items that this file defines.
    items: BTreeSet<String>,
    /// Names that `use` brings in, with their paths; `*` for a glob.
    uses: Vec<(String, Vec<String>)>,
    /// Paths that this file's own code needs; to export an item again is no need.
    paths: Vec<Vec<String>>,
}

/// The modules of one crate, by their path below its root.
type Tree = BTreeMap<Vec<String>, Module>;

/// Which files each file imports from.
type Graph = BTreeMap<String, BTreeSet<String>>;

fn tree(root: &str, files: &[(String, String)]) -> Tree {
    let mut tree = Tree::new();
    for (path, code) in files {
        let below = path.trim_start_matches(root).trim_start_matches('/');
        let mut parts: Vec<_> = below.trim_end_matches(".rs").split('/').collect();
        if matches!(parts.last(), Some(&("mod" | "lib" | "main"))) {
            parts.pop();
        }
        let module = tree.entry(parts.into_iter().map(str::to_owned).collect());
        read(module.or_default(), path, &words(code));
    }
    let paths: Vec<_> = tree.keys().cloned().collect();
    for path in paths {
        if let Some((name, parent)) = path.split_last()
            && let Some(parent) = tree.get_mut(parent)
        {
            parent.children.insert(name.clone());
        }
    }
    tree
}

/// Identifiers, `::`, and every other character by itself.
fn words(code: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let named = |c: char| c.is_alphanumeric() || c == '_';
        let length = if named(first) {
            rest.find(|c| !named(c)).unwrap_or(rest.len())
        } else if rest.starts_with("::") {
            2
        } else {
            first.len_utf8()
        };
        words.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    words
}

fn read(module: &mut Module, file: &str, words: &[&str]) {
    file.clone_into(&mut module.file);
    let (mut depth, mut at, mut before) = (0_usize, 0, "");
    while let Some(word) = words.get(at).copied() {
        let public = matches!(std::mem::replace(&mut before, word), "pub" | ")");
        match word {
            "{" => depth += 1,
            "}" => depth = depth.saturating_sub(1),
            // `use<..>` names lifetimes.
            "use" if words.get(at + 1) != Some(&"<") => {
                let known = module.uses.len();
                at = read_use(words, at + 1, &[], &mut module.uses);
                if !public {
                    let new = module.uses.iter().skip(known);
                    module.paths.extend(new.map(|(_, path)| path.clone()));
                }
                continue;
            }
            "struct" | "enum" | "trait" | "type" | "union" | "fn" | "const" | "static"
                if depth == 0 =>
            {
                module
                    .items
                    .extend(words.get(at + 1).map(|name| (*name).to_owned()));
            }
            word if is_name(word) && words.get(at + 1) == Some(&"::") => {
                let mut path = vec![word.to_owned()];
                while words.get(at + 1) == Some(&"::")
                    && let Some(name) = words.get(at + 2).filter(|name| is_name(name))
                {
                    path.push((*name).to_owned());
                    at += 2;
                }
                module.paths.push(path);
            }
            _ => {}
        }
        at += 1;
    }
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_alphabetic() || c == '_')
}

/// Reads one tree of a `use` from `at` on; returns where it ends.
fn read_use(
    words: &[&str],
    mut at: usize,
    before: &[String],
    uses: &mut Vec<(String, Vec<String>)>,
) -> usize {
    let mut path = before.to_vec();
    while let Some(word) = words.get(at) {
        match *word {
            "{" => {
                at += 1;
                while words.get(at).is_some_and(|word| *word != "}") {
                    let end = read_use(words, at, &path, uses);
                    at = end + usize::from(end == at || words.get(end) == Some(&","));
                }
                return at + 1;
            }
            "::" => {}
            ";" | "," | "}" => break,
            "as" => {
                let name = words.get(at + 1).copied().unwrap_or("_");
                uses.push((name.to_owned(), path));
                return at + 2;
            }
            word => path.push(word.to_owned()),
        }
        at += 1;
    }
    if path.last().is_some_and(|last| last == "self") {
        path.pop();
    }
    if let Some(name) = path
        .last()
        .filter(|_| path.len() > before.len() || !path.is_empty())
    {
        uses.push((name.clone(), path));
    }
    at
}

/// The file that defines what `path` names, seen from the module `here`; `None` outside the crate.
fn definition(tree: &Tree, here: &[String], path: &[String], depth: usize) -> Option<String> {
    let (first, mut rest) = path.split_first()?;
    let mut module = here.to_vec();
    match first.as_str() {
        "crate" => module.clear(),
        "self" => {}
        "super" => {
            module.pop();
        }
        name if tree.get(here)?.children.contains(name) => module.push(name.to_owned()),
        _ => return None,
    }
    while let Some((name, further)) = rest.split_first() {
        if name == "super" {
            module.pop();
        } else if tree.get(&module)?.children.contains(name) {
            module.push(name.clone());
        } else {
            return item(tree, &module, name, depth);
        }
        rest = further;
    }
    Some(tree.get(&module)?.file.clone())
}

/// The file that defines an item which a module defines or exports again.
fn item(tree: &Tree, module: &[String], name: &str, depth: usize) -> Option<String> {
    let found = tree.get(module)?;
    if found.items.contains(name) || depth == 0 {
        return Some(found.file.clone());
    }
    let named = found.uses.iter().filter(|(used, _)| used == name);
    let globs = found.uses.iter().filter(|(used, _)| used == "*");
    let globbed = globs.map(|(_, path)| {
        let mut path = path.clone();
        path.pop();
        path.push(name.to_owned());
        path
    });
    let mut paths = named.map(|(_, path)| path.clone()).chain(globbed);
    let defined = paths.find_map(|path| definition(tree, module, &path, depth - 1));
    Some(defined.unwrap_or_else(|| found.file.clone()))
}

fn graph(tree: &Tree) -> Graph {
    let mut graph = Graph::new();
    for (path, module) in tree {
        let found = module
            .paths
            .iter()
            .filter_map(|used| definition(tree, path, used, 8))
            .filter(|file| *file != module.file);
        graph.insert(module.file.clone(), found.collect());
    }
    graph
}

/// Everything that imports lead to from `file`.
fn reached(graph: &Graph, file: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut open = vec![file.to_owned()];
    while let Some(next) = open.pop() {
        for file in graph.get(&next).into_iter().flatten() {
            if found.insert(file.clone()) {
                open.push(file.clone());
            }
        }
    }
    found
}

/// Groups of files each of which imports, through others, from all the others.
fn cycles(graph: &Graph) -> BTreeSet<Vec<String>> {
    let reached: BTreeMap<_, _> = graph
        .keys()
        .map(|file| (file.clone(), reached(graph, file)))
        .collect();
    let mutual = |file: &String, other: &&String| {
        reached
            .get(*other)
            .is_some_and(|files| files.contains(file))
    };
    reached
        .iter()
        .map(|(file, files)| {
            files
                .iter()
                .filter(|other| mutual(file, other))
                .cloned()
                .collect()
        })
        .filter(|cycle: &Vec<String>| cycle.len() > 1)
        .collect()
}

fn describe(graph: &Graph, cycle: &[String]) -> String {
    let mut text = format!("{} modules import from each other:", cycle.len());
    for file in cycle {
        let inside = graph.get(file).into_iter().flatten();
        let inside: Vec<_> = inside
            .filter(|other| cycle.contains(other))
            .cloned()
            .collect();
        text.push_str(&format!("\n  {file} <- {}", inside.join(", ")));
    }
    text
}

fn graph_of_crate(root: &str) -> Graph {
    let files: Vec<_> = source::files(root)
        .into_iter()
        .map(|file| (file.path.clone(), file.production()))
        .collect();
    graph(&tree(root, &files))
}

/// The top-level module that contains `file`.
fn top_module(root: &str, file: &str) -> String {
    let below = file.trim_start_matches(root).trim_start_matches('/');
    let name = below.split(['/', '.']).next().unwrap_or(below);
    format!("{root}/{name}")
}

/// The same graph with one node for each top-level module.
fn module_graph(root: &str, files: &Graph) -> Graph {
    let mut modules = Graph::new();
    for (file, imported) in files {
        let module = top_module(root, file);
        let imported = imported.iter().map(|other| top_module(root, other));
        let others: Vec<_> = imported.filter(|other| *other != module).collect();
        modules.entry(module).or_default().extend(others);
    }
    modules
}

#[test]
fn top_level_modules_form_no_import_cycle() {
    let mut found = Vec::new();
    for directory in source::CRATES {
        let root = format!("{directory}/src");
        let modules = module_graph(&root, &graph_of_crate(&root));
        let cycles = cycles(&modules).into_iter();
        found.extend(cycles.map(|cycle| describe(&modules, &cycle)));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn cycle_between_modules_is_found_without_one_between_files() {
    let file = |path: &str, code: &str| (format!("x/src/{path}"), code.to_owned());
    let files = [
        file("lib.rs", "mod a; mod b;"),
        file("a/mod.rs", "pub mod low; use crate::b::Middle;"),
        file("a/low.rs", "pub struct Low;"),
        file("b.rs", "use crate::a::low::Low; pub struct Middle;"),
    ];
    let graph = graph(&tree("x/src", &files));
    assert_eq!(cycles(&graph), BTreeSet::new());
    let expected = vec!["x/src/a".to_owned(), "x/src/b".to_owned()];
    assert_eq!(
        cycles(&module_graph("x/src", &graph)),
        BTreeSet::from([expected])
    );
}

#[test]
fn import_cycles_have_at_most_three_files() {
    let mut large = Vec::new();
    for directory in source::CRATES {
        let graph = graph_of_crate(&format!("{directory}/src"));
        let found = cycles(&graph).into_iter();
        large.extend(
            found
                .filter(|cycle| cycle.len() > CYCLE_MAX)
                .map(|cycle| describe(&graph, &cycle)),
        );
    }
    assert!(large.is_empty(), "{}", large.join("\n"));
}

#[test]
fn cycle_is_found_through_exports_and_paths() {
    let file = |path: &str, code: &str| (format!("x/src/{path}"), code.to_owned());
    let files = [
        file("lib.rs", "mod a; mod b; mod c; mod d; pub use a::First;"),
        file("a.rs", "use crate::b::Second; pub struct First;"),
        file(
            "b/mod.rs",
            "mod inner; pub use inner::{Second, Other as Third};",
        ),
        file(
            "b/inner.rs",
            "pub struct Second; pub struct Other; fn f() { crate::c::call() }",
        ),
        file("c.rs", "use crate::{First, d::self}; pub fn call() {}"),
        file("d.rs", "use std::fmt;"),
    ];
    let graph = graph(&tree("x/src", &files));
    let found = cycles(&graph);
    let expected = ["x/src/a.rs", "x/src/b/inner.rs", "x/src/c.rs"].map(str::to_owned);
    assert_eq!(found, BTreeSet::from([expected.to_vec()]), "{graph:?}");
    assert!(graph["x/src/c.rs"].contains("x/src/d.rs"));
}
