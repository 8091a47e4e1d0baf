//! The module rules of the crates `broker` and `server` (ARCHITECTURE.md). They keep the modules free of
//! import cycles.
//!
//! 1. `shard` and `node` never import each other, and the shared top-level modules import neither.
//! 2. A component of `shard` imports only components of a lower rank, and nothing from `shard.rs`.
//! 3. Only `shard.rs` implements `Shard` or takes it as a parameter.
//! 4. A module of `server` imports only modules of a lower layer.
//!
//! Test code is exempt.

use crate::source::{self, Code, Kind, SourceFile, Token, group_length, starts_with};

const BROKER_ROOT: &str = "crates/broker/src";
const SERVER_ROOT: &str = "crates/server/src";

/// The top-level modules of `server`, from the lowest layer up.
const SERVER_LAYERS: [&[&str]; 8] = [
    &["clock", "limits", "logging", "seed"],
    &["security", "remote_storage", "service_manager"],
    &["network", "configuration"],
    &["inter_broker"],
    &["http"],
    &["doctor"],
    &["runtime", "preflight"],
    &["process", "embedded"],
];

/// Top-level modules that drive both planes from outside, and may therefore import both.
const DRIVERS: [&str; 3] = ["doctor", "fuzzing", "testkit"];

/// The children of `shard` and their ranks.
const RANKS: [(&str, i8); 10] = [
    ("api", 5),
    ("coordinator", 4),
    ("share", 4),
    ("remote", 4),
    ("replica", 3),
    ("log_manager", 2),
    ("context", 1),
    ("rpc", 0),
    ("job", -1),
    ("purgatory", -2),
];

/// A path from the crate root, without the leading `crate`.
type Path<'a> = Vec<&'a str>;

/// Returns one message for each violation in `server`.
pub fn check_server(files: &[SourceFile]) -> Vec<String> {
    let (code, reexports) = crate_code(files, SERVER_ROOT);
    let layer = |module: &str| SERVER_LAYERS.iter().position(|modules| modules.contains(&module));

    let mut violations = Vec::new();
    for file in &code {
        let module = module_of(file);
        let Some(own) = module.first() else { continue };
        let Some(own_layer) = layer(own) else {
            violations.push(format!("{}:1: give `{own}` a layer in xtask/src/tidy/modules.rs", file.path));
            continue;
        };

        // A path such as `crate::Item` counts as the path from which `lib.rs` has imported that item.
        for (line, _, path) in imports(&module, &file.tokens) {
            let reexport = reexports.iter().find(|reexport| reexport.last() == path.first());
            let Some(other) = reexport.unwrap_or(&path).first().filter(|other| *other != own) else {
                continue;
            };
            if *other == "*" || layer(other).is_some_and(|other_layer| other_layer >= own_layer) {
                violations.push(format!(
                    "{}:{line}: `{own}` imports `{other}`, which is not in a lower layer: report through a \
                     channel or a trait, or move the item down",
                    file.path
                ));
            }
        }
    }
    violations
}

/// Returns one message for each violation in `broker`.
pub fn check_broker(files: &[SourceFile]) -> Vec<String> {
    let (code, reexports) = crate_code(files, BROKER_ROOT);

    let mut violations = Vec::new();
    for file in &code {
        let module = module_of(file);
        let mut report = |line, message: String| violations.push(format!("{}:{line}: {message}", file.path));

        if let ["shard", child, ..] = module[..]
            && rank(child).is_none()
        {
            let advice = "move it into a component, or give it a rank in xtask/src/tidy/modules.rs";
            report(1, format!("`{child}` is not a component of `shard`: {advice}"));
        }

        for (line, from, path) in imports(&module, &file.tokens) {
            let reexport = reexports.iter().find(|reexport| reexport.last() == path.first());
            if let Some(reason) = forbidden(&from, reexport.unwrap_or(&path)) {
                report(line, format!("imports `crate::{}`, but {reason}", path.join("::")));
            }
        }

        if module != ["shard"] {
            for (line, what) in uses_of_shard(&file.tokens) {
                let advice = "write a method of a component, or take the components that the code uses";
                report(line, format!("{what} is allowed only in shard.rs: {advice}"));
            }
        }
    }
    violations
}

/// Returns the production code in the directory `root`, and the [`reexports`] of its `lib.rs`.
fn crate_code<'a>(files: &'a [SourceFile], root: &str) -> (Vec<Code<'a>>, Vec<Path<'a>>) {
    let mut code = source::production_code(files);
    code.retain(|file| file.path.strip_prefix(root).is_some_and(|rest| rest.starts_with('/')));
    let reexports = code.iter().find(|file| module_of(file).is_empty()).map(reexports).unwrap_or_default();
    (code, reexports)
}

fn module_of<'a>(file: &Code<'a>) -> Path<'a> {
    source::module_dir(file.path).split('/').skip_while(|name| *name != "src").skip(1).collect()
}

fn rank(component: &str) -> Option<i8> {
    RANKS.iter().find(|(name, _)| *name == component).map(|(_, rank)| *rank)
}

/// Returns the reason and the remedy if module `from` must not import `to`.
fn forbidden(from: &[&str], to: &[&str]) -> Option<String> {
    match (from, to) {
        (["shard", own, ..], ["shard", rest @ ..]) => {
            let own_rank = rank(own)?;
            match rest.first().and_then(|other| Some((other, rank(other)?))) {
                Some((other, other_rank)) if other != own && other_rank >= own_rank => Some(format!(
                    "`{own}` may import only components of a lower rank than its own, and `{other}` is not \
                     one: return an event to the caller, or move the item down"
                )),
                Some(_) => None,
                None => Some(format!(
                    "`{own}` may import only from lower components, not from shard.rs: move the item into one"
                )),
            }
        }
        ([own, ..], [plane @ ("shard" | "node"), ..]) if own != plane && !DRIVERS.contains(own) => Some(
            format!("`{own}` must not depend on `{plane}`: move the item into a shared top-level module"),
        ),
        _ => None,
    }
}

/// Returns the paths that `lib.rs` imports, so that `crate::item` can be traced to the item's module.
fn reexports<'a>(lib: &Code<'a>) -> Vec<Path<'a>> {
    let mut paths = Vec::new();
    for (index, _) in lib.tokens.iter().enumerate().filter(|(_, token)| token.text == "use") {
        expand(&lib.tokens[index + 1..], Vec::new(), &mut paths);
    }
    paths
}

/// Returns the line, the importing module and the resolved path of every `crate::`, `super::` and `self::`
/// path.
fn imports<'a>(module: &[&'a str], tokens: &[Token<'a>]) -> Vec<(usize, Path<'a>, Path<'a>)> {
    // The inline modules around the current token: name, and index of the first token after the module.
    let mut inline: Vec<(&str, usize)> = Vec::new();
    let mut found = Vec::new();
    let mut at = 0;

    while at < tokens.len() {
        inline.retain(|(_, end)| at < *end);

        // Each arm returns the number of tokens that it has consumed.
        at += match &tokens[at..] {
            [keyword, name, brace, ..] if keyword.text == "mod" && brace.text == "{" => {
                inline.push((name.text, at + 2 + group_length(&tokens[at + 2..])));
                3
            }
            // A visibility is not an import.
            rest if starts_with(rest, &["pub", "(", "in"]) => 1 + group_length(&rest[1..]),
            rest @ [first, next, ..]
                if matches!(first.text, "crate" | "super" | "self") && next.text == "::" =>
            {
                let from: Path<'_> =
                    module.iter().copied().chain(inline.iter().map(|(name, _)| *name)).collect();
                let mut paths = Vec::new();
                let length = expand(rest, from.clone(), &mut paths);
                found.extend(paths.into_iter().map(|path| (first.line, from.clone(), path)));
                length
            }
            _ => 1,
        };
    }
    found
}

/// Resolves the path or `use` tree at the start of `tokens` against `path`, and adds each leaf to `leaves`.
/// Returns the number of tokens consumed.
fn expand<'a>(tokens: &[Token<'a>], mut path: Path<'a>, leaves: &mut Vec<Path<'a>>) -> usize {
    let mut at = 0;
    while let Some(token) = tokens.get(at) {
        match token.text {
            // In `a::{b, c::d}`, each tree in the braces continues the path so far.
            "{" => {
                let end = at + group_length(&tokens[at..]);
                while at + 1 < end {
                    let starts_tree = matches!(tokens[at].text, "{" | ",") && tokens[at + 1].text != "}";
                    at += 1;
                    if starts_tree {
                        at += expand(&tokens[at..end], path.clone(), leaves);
                    }
                }
                return end;
            }
            "crate" => path.clear(),
            "super" => path.truncate(path.len().saturating_sub(1)),
            "self" => {}
            name if token.kind == Kind::Word || name == "*" => path.push(name),
            _ => break,
        }

        at += 1;
        if !starts_with(&tokens[at..], &["::"]) {
            break;
        }
        at += 1;
    }

    leaves.push(path);
    at
}

/// Returns the line and a description of every `impl` block of `Shard` and every parameter of that type.
fn uses_of_shard(tokens: &[Token<'_>]) -> Vec<(usize, &'static str)> {
    let mut found = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let rest = &tokens[index..];
        let (what, types) = match token.text {
            "impl" => ("`impl Shard`", self_type(rest)),
            "fn" => ("a parameter of type `Shard`", parameters(rest)),
            _ => continue,
        };
        if types.iter().any(|token| token.text == "Shard") {
            found.push((token.line, what));
        }
    }
    found
}

/// Returns the last token of the type that an `impl` block is for.
fn self_type<'t, 'a>(tokens: &'t [Token<'a>]) -> &'t [Token<'a>] {
    match tokens.iter().position(|token| matches!(token.text, "{" | "where" | "(" | ")" | ";")) {
        Some(end) if matches!(tokens[end].text, "{" | "where") => &tokens[end - 1..end],
        _ => &[],
    }
}

/// Returns the generics and the parameter list of the function that starts at `tokens[0]`.
fn parameters<'t, 'a>(tokens: &'t [Token<'a>]) -> &'t [Token<'a>] {
    let mut angle_depth = 0;
    for (index, token) in tokens.iter().enumerate().skip(1) {
        match token.text {
            "<" => angle_depth += 1,
            ">" if tokens[index - 1].text != "-" => angle_depth -= 1,
            "(" if angle_depth == 0 => return &tokens[..index + group_length(&tokens[index..])],
            _ => {}
        }
    }
    &[]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(path: &str, text: &str) -> Vec<String> {
        let lib = SourceFile::new(format!("{BROKER_ROOT}/lib.rs"), "pub use shard::api::{is_served};");
        check_broker(&[lib, SourceFile::new(format!("{BROKER_ROOT}/{path}"), text)])
    }

    #[track_caller]
    fn assert_rejected(path: &str, text: &str, message: &str) {
        let found = violations(path, text);
        assert!(found.len() == 1 && found[0].contains(message), "{found:?}");
    }

    #[test]
    fn module_of_server_imports_only_lower_layers() {
        let check = |path: &str, text: &str| {
            let lib = SourceFile::new(format!("{SERVER_ROOT}/lib.rs"), "pub use process::run;");
            check_server(&[lib, SourceFile::new(format!("{SERVER_ROOT}/{path}"), text)]).concat()
        };
        assert_eq!(check("http/gate.rs", "use crate::{network::A, clock}; use super::B;"), "");
        assert!(check("network/a.rs", "use crate::runtime::A;").contains("`network` imports `runtime`"));
        assert!(check("security.rs", "use super::remote_storage;").contains("imports `remote_storage`"));
        assert!(check("doctor.rs", "fn f() { crate::run() }").contains("imports `process`"));
        assert!(check("monitor.rs", "").contains("give `monitor` a layer"));
    }

    #[test]
    fn planes_must_not_import_each_other() {
        assert_rejected("node/boot.rs", "use crate::shard::api::X;", "`node` must not depend on `shard`");
        assert_rejected("shard.rs", "fn f() { super::node::g::<u8>() }", "`shard` must not depend on `node`");
        assert_rejected("node.rs", "use crate::is_served;", "`node` must not depend on `shard`");
    }

    #[test]
    fn shared_module_must_not_import_either_plane() {
        assert_rejected("config.rs", "use crate::{quota::{A, B as C}, node::{self},};", "`crate::node`");
        assert_rejected("request/route.rs", "\nuse super::super::shard;", "request/route.rs:2: imports");
    }

    #[test]
    fn component_must_not_import_equal_or_higher_rank() {
        assert_rejected("shard/replica.rs", "use super::api::X;", "`api` is not one");
        assert_rejected(
            "shard/share/a.rs",
            "use crate::shard::{rpc, coordinator::X};",
            "`coordinator` is not",
        );
        assert_rejected("shard/purgatory.rs", "mod a { use super::super::job::X; }", "`job` is not one");
    }

    #[test]
    fn component_must_not_import_from_shard_file() {
        for text in ["use super::Input;", "use super::*;", "use crate::shard;"] {
            assert_rejected("shard/api.rs", text, "not from shard.rs");
        }
    }

    #[test]
    fn unknown_child_of_shard_is_rejected() {
        assert_rejected("shard/publish.rs", "", "`publish` is not a component");
    }

    #[test]
    fn shard_type_is_rejected_outside_shard_file() {
        assert_rejected("shard/api.rs", "impl Shard {}", "`impl Shard`");
        assert_rejected("shard/api.rs", "impl<T> From<T> for Shard {}", "`impl Shard`");
        assert_rejected("shard/api.rs", "fn f<T: Fn() -> u8>(a: (T, T), b: &mut Shard) {}", "a parameter");
    }

    #[test]
    fn legal_code_comments_and_tests_are_accepted() {
        for (path, text) in [
            ("shard.rs", "use self::api::X; use crate::config::Y; impl Shard { fn f(other: &Shard) {} }"),
            ("shard/api/a.rs", "use super::b; use crate::shard::{share::X, job}; fn f(id: ShardId) {}"),
            ("shard/rpc.rs", "pub(in crate::shard) fn f() { \"crate::node\"; } // crate::node"),
            ("shard/rpc.rs", "mod a { use super::X; } #[cfg(test)] mod tests { use crate::node::X; }"),
            ("shard/tests.rs", "use crate::node::X; fn f(shard: &Shard) {}"),
            ("doctor.rs", "use crate::{node, shard}; fn f() -> Shard { Plane::Shard }"),
        ] {
            assert_eq!(violations(path, text), [""; 0], "{path}");
        }
    }
}
