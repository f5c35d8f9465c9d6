//! `cargo xtask lint`: the static checks of CI.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::build_directory::is_build_directory;
use crate::task::{Result, Task, not_run, run_if_installed};
use crate::{api, site, task};

/// The fast ones come first.
pub(crate) const LINTS: &[Task<fn() -> Result>] = &[
    Task {
        name: "fmt",
        about: "rustfmt",
        action: || task::run(&mut task::command("cargo", "fmt --all --check")),
    },
    Task {
        name: "architecture",
        about: "xtask/architecture: layers, imports, names, comments, pages and dependencies",
        action: || {
            let arguments = "test --locked --quiet --package quorate-xtask --test architecture";
            task::run(&mut task::command("cargo", arguments))
        },
    },
    Task {
        name: "shell",
        about: "shellcheck, on every shell script",
        action: || run_if_installed(task::command("shellcheck", "").args(shell_scripts()?)),
    },
    Task {
        name: "c",
        about: "the warnings and the static analyser of GCC, on the shop's scanner and the driver in bench",
        action: || {
            let arguments = "-std=c11 -Wall -Wextra -Wpedantic -Wconversion -Werror -fanalyzer \
                             -Iinclude -S -o /dev/null";
            let check = |program| run_if_installed(task::command("gcc", arguments).arg(program));
            C_PROGRAMS.into_iter().try_for_each(check)
        },
    },
    Task {
        name: "workflows",
        about: "actionlint, on .github/workflows",
        action: || run_if_installed(&mut task::command("actionlint", "")),
    },
    Task {
        name: "site",
        about: "mdBook and lychee: the links and anchors of the manual's site, without the commands' help",
        action: || {
            let mut tools = site::TOOLS.into_iter().chain(["lychee"]);
            let missing = tools.find(|tool| !task::is_installed(tool));
            missing.map_or_else(site::check, |tool| not_run(tool.as_ref()))
        },
    },
    Task {
        name: "alerts",
        about: "promtool, on the alert rules",
        action: || {
            run_if_installed(&mut task::command(
                "promtool",
                "test rules tests/alerts.yml",
            ))
        },
    },
    Task {
        name: "deny",
        about: "cargo-deny: licences, banned crates and sources",
        action: || {
            let arguments = "--locked check licenses bans sources";
            run_if_installed(&mut task::command("cargo-deny", arguments))
        },
    },
    Task {
        name: "fuzz",
        about: "cargo check, on tests/fuzz with its lock file",
        action: || {
            let arguments = "check --locked --no-default-features --manifest-path tests/fuzz/Cargo.toml --target-dir";
            task::run(task::command("cargo", arguments).arg(task::target_dir().join("fuzz")))
        },
    },
    Task {
        name: "python",
        about: "ruff and mypy, which pip installs in target/python-lint",
        action: python,
    },
    Task {
        name: "node",
        about: "tsc and ESLint, which npm installs, and that the released Node API is intact",
        action: node,
    },
    Task {
        name: "clippy",
        about: "clippy, on all targets",
        action: || {
            // `--all-targets` would leave out those with `test = false`. `--benches` includes the
            // unit tests.
            let arguments = "clippy --workspace --lib --bins --examples --benches --test * \
                             --features rivals,shop --locked -- -D warnings";
            task::run(&mut task::command("cargo", arguments))
        },
    },
    Task {
        name: "platforms",
        about: "cargo check, for macOS and Windows, and without the feature `age`",
        action: crate::platforms::check,
    },
    Task {
        name: "api",
        about: "rustdoc, and that the released Rust, C, C++, Python and HTTP API is intact",
        action: api::check,
    },
];

const C_PROGRAMS: [&str; 2] = [
    "examples/shop/scanner/scanner.c",
    "bench/interface_costs/drivers/driver.c",
];
/// The directories that are searched for shell scripts.
const SHELL_DIRECTORIES: [&str; 8] = [
    ".ci",
    "examples",
    "ffi",
    "node",
    "packaging",
    "python",
    "tests",
    "xtask",
];
/// Each has a `pyproject.toml` that configures ruff and mypy.
const PYTHON_PROJECTS: [&str; 9] = [
    "python",
    "examples/shop",
    "tests/conformance",
    "tests/kubernetes",
    "tests/last-release",
    "tests/new-user",
    "packaging",
    "bench",
    "xtask/api",
];

pub(crate) fn run(names: &[&str]) -> Result {
    let lints = match names {
        [] => LINTS.iter().collect(),
        ["--except", names @ ..] => {
            task::select(LINTS.iter(), names)?;
            let others = LINTS.iter().filter(|lint| !names.contains(&lint.name));
            others.collect()
        }
        _ => task::select(LINTS.iter(), names)?,
    };

    let mut failures = Vec::new();
    for lint in lints {
        println!("== lint {}", lint.name);
        if let Err(error) = (lint.action)() {
            failures.push(format!("lint {}: {error}", lint.name));
        }
    }

    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n").into())
    }
}

/// The files whose first line names `sh` or `bash`, relative to the root.
fn shell_scripts() -> Result<Vec<PathBuf>> {
    let mut directories = Vec::from(SHELL_DIRECTORIES.map(|name| task::root().join(name)));
    let mut scripts = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let name = entry.file_name();
            let path = entry.path();
            if is_build_directory(&path)
                || name == "node_modules"
                || name.as_encoded_bytes().starts_with(b".")
            {
                continue;
            }
            if entry.file_type()?.is_dir() {
                directories.push(path);
            } else if path.is_file() && is_shell_script(&path)? {
                scripts.push(path.strip_prefix(task::root())?.to_owned());
            }
        }
    }
    scripts.sort();
    Ok(scripts)
}

fn is_shell_script(path: &Path) -> Result<bool> {
    let mut start = Vec::new();
    fs::File::open(path)?.take(64).read_to_end(&mut start)?;
    let start = String::from_utf8_lossy(&start);
    let first_line = start.lines().next().unwrap_or_default();
    Ok(first_line.starts_with("#!") && first_line.ends_with("sh"))
}

fn python() -> Result {
    let environment = task::target_dir().join("python-lint");
    let interpreter = environment.join("bin/python");
    task::run(task::python("-m venv --without-pip").arg(&environment))?;
    // mypy also checks the tests, so it needs the packages that they import.
    task::run(
        task::python("-m pip --python")
            .arg(&interpreter)
            .args(["install", "--quiet", "--disable-pip-version-check"])
            .args(["-r", "python/requirements-lint.txt"])
            .args(["-r", "python/requirements-test.txt"])
            .args(["-r", "examples/shop/requirements.txt"])
            .env_remove("PYTHONPATH"),
    )?;
    for project in PYTHON_PROJECTS {
        println!("{project}:");
        for arguments in [
            "-m ruff check --no-cache .",
            "-m ruff format --no-cache --check .",
            "-m mypy --cache-dir /dev/null",
        ] {
            task::run(
                task::command(&interpreter, arguments)
                    .current_dir(task::root().join(project))
                    .env_remove("PYTHONPATH"),
            )?;
        }
    }
    Ok(())
}

fn node() -> Result {
    if let Some(tool) = ["npm", "node"]
        .iter()
        .find(|tool| !task::is_installed(tool))
    {
        return not_run(tool.as_ref());
    }

    for project in ["node", "examples/shop"] {
        task::run(task::command("npm", "run lint").current_dir(task::root().join(project)))?;
    }

    for arguments in [
        "node/node_modules/.bin/tsc -p xtask/api/node",
        "node/node_modules/.bin/eslint --max-warnings 0 \
         --config examples/shop/eslint.config.js tests/last-release xtask/api/node \
         bench/interface_costs",
    ] {
        task::run(&mut task::command("node", arguments))?;
    }

    api::check_node()
}

#[cfg(test)]
mod tests {
    // Only the test `architecture` needs it, which Cargo does not build by default.
    use serde_json as _;

    use super::*;

    #[test]
    fn shell_scripts_are_found_by_their_first_line() {
        let scripts = shell_scripts().unwrap();
        let has = |path: &str| scripts.contains(&PathBuf::from(path));
        assert!(has(".ci/run") && has("packaging/deb/postinst") && has("python/test.sh"));
        assert!(!has("packaging/notices.py"));
    }
}
