//! The C and C++ compilers of this machine, and what they can build. Only `cc` is required.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use quorate_tests::could_not_run;

use crate::support;
use crate::support::run;

pub(crate) const C_STANDARDS: [&str; 3] = ["c99", "c11", "c17"];
pub(crate) const CPP_STANDARDS: [&str; 4] = ["c++11", "c++14", "c++17", "c++20"];
const WARNINGS: [&str; 4] = ["-Wall", "-Wextra", "-Wpedantic", "-Werror"];
const SANITIZED: [&str; 2] = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Language {
    C,
    Cpp,
}

/// A compiler that may be installed. Each of its abilities is probed once, when a test needs it.
#[derive(Debug)]
pub(crate) struct Compiler {
    pub(crate) program: &'static str,
    pub(crate) language: Language,
    works: OnceLock<bool>,
    sanitizes: OnceLock<bool>,
    links_statically: OnceLock<bool>,
}

/// Builds the C programs. Rust links with it, so it exists.
pub(crate) static CC: Compiler = Compiler::new("cc", Language::C);
/// Builds the C++ programs. Ask [`Compiler::works`] first.
pub(crate) static CXX: Compiler = Compiler::new("c++", Language::Cpp);
static CLANG: Compiler = Compiler::new("clang", Language::C);
static CLANGXX: Compiler = Compiler::new("clang++", Language::Cpp);

/// The compilers that check the headers: the system's, and Clang.
pub(crate) fn compilers() -> Vec<&'static Compiler> {
    let all = [&CC, &CXX, &CLANG, &CLANGXX].into_iter();
    all.filter(|compiler| compiler.works("the headers under a compiler"))
        .collect()
}

/// The path of a program, or of a page with programs. `tests/last-release` names its own tree.
pub(crate) fn program_file(path: &str) -> PathBuf {
    tree_named_by("QRT_PROGRAMS_TREE").join(path)
}

fn tree_named_by(variable: &str) -> PathBuf {
    std::env::var_os(variable).map_or_else(|| support::workspace().to_path_buf(), PathBuf::from)
}

/// Adds a program to the list by which `tests/last-release` knows that none was left out.
fn list_as_built(file: &Path) {
    if let Some(path) = std::env::var_os("QRT_BUILT_LIST") {
        // One write, because several tests append at the same time.
        let line = format!("{}\n", file.display());
        let mut list = File::options().append(true).open(path).unwrap();
        list.write_all(line.as_bytes()).unwrap();
    }
}

impl Compiler {
    const fn new(program: &'static str, language: Language) -> Self {
        Self {
            program,
            language,
            works: OnceLock::new(),
            sanitizes: OnceLock::new(),
            links_statically: OnceLock::new(),
        }
    }

    /// Whether it builds programs; if not, reports that `test` did not run.
    pub(crate) fn works(&self, test: &str) -> bool {
        self.require(test, &self.works, &[])
    }

    /// Whether it has a static libc; if not, reports that `test` did not run.
    pub(crate) fn links_statically(&self, test: &str) -> bool {
        self.require(test, &self.links_statically, &["-static"])
    }

    /// The options that turn on the sanitisers. Where they do not work there are none, which is
    /// reported for the program `name`.
    pub(crate) fn sanitizers(&self, name: &str) -> &'static [&'static str] {
        let test = format!("`{name}` under the sanitisers");
        if self.require(&test, &self.sanitizes, &SANITIZED) {
            &SANITIZED
        } else {
            &[]
        }
    }

    fn require(&self, test: &str, ability: &OnceLock<bool>, options: &[&str]) -> bool {
        let is_able = *ability.get_or_init(|| self.probe(options));
        if !is_able {
            let command = [[self.program].as_slice(), options].concat().join(" ");
            could_not_run(test, &format!("`{command}` builds no program that runs"));
        }
        is_able
    }

    /// Builds an empty program and runs it: a sanitiser may link, and yet fail in a container.
    fn probe(&self, options: &[&str]) -> bool {
        let (name, source) = match self.language {
            Language::C => ("empty.c", "int main(void) { return 0; }\n"),
            // Clang may be installed without the standard library of C++.
            Language::Cpp => (
                "empty.cpp",
                "#include <cstddef>\nint main() { return 0; }\n",
            ),
        };
        let dir = support::scratch();
        let file = dir.path().join(name);
        let program = dir.path().join("empty");
        std::fs::write(&file, source).unwrap();
        let mut build = Command::new(self.program);
        build.args(options).arg(file).arg("-o").arg(&program);
        let succeeds =
            |mut command: Command| command.output().is_ok_and(|output| output.status.success());
        succeeds(build) && succeeds(Command::new(program))
    }

    fn command(&self, standard: &str) -> Command {
        let mut command = Command::new(self.program);
        command
            .arg(format!("-std={standard}"))
            .args(WARNINGS)
            .arg("-I")
            .arg(tree_named_by("QRT_HEADERS_TREE").join("include"));
        command
    }

    /// Checks a file without writing any output.
    pub(crate) fn check(&self, file: &Path, standard: &str) {
        run(self.command(standard).arg("-fsyntax-only").arg(file));
    }

    /// Builds a program that links to the shared library.
    pub(crate) fn build(&self, file: &Path, options: &[&str], into: &Path) -> PathBuf {
        let standard = match self.language {
            Language::C => "c99",
            Language::Cpp => "c++17",
        };
        let library = &support::library().shared;
        let program = into.join(file.file_stem().unwrap());
        let mut command = self.command(standard);
        command
            .args(["-g", "-O1", "-pthread"])
            .args(options)
            .arg(file);
        command.arg("-o").arg(&program);
        command.arg("-L").arg(library).arg("-lquorate");
        command.arg(format!("-Wl,-rpath,{}", library.display()));
        run(&mut command);

        list_as_built(file);
        program
    }
}
