//! Paths and commands for the tests: the source tree, the built library, temporary directories.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use quorate_tests::{could_not_run, profile_directory};
use tempfile::TempDir;

pub(crate) fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// A temporary directory; removed when the value is dropped.
pub(crate) fn scratch() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// A directory with `libquorate.so` and `libquorate.so.0`, as programs expect them.
pub(crate) struct Library {
    pub(crate) shared: PathBuf,
    _dir: TempDir,
}

/// Builds the library and the command, with this test's profile and target directory.
///
/// `cargo test` builds no library for C. Selecting the workspace and a test gives every dependency
/// the features that it has under `cargo test --workspace`, so only the library itself is compiled.
fn build() {
    let built = profile_directory();
    let mut cargo = Command::new(env!("CARGO"));
    // Cargo has set these for this test. A build script that watches one of them would run again.
    for (name, _) in std::env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        if prefixes
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            cargo.env_remove(name);
        }
    }
    cargo.args(["build", "--quiet", "--locked", "--workspace"]);
    cargo.args([
        "--lib",
        "--bins",
        "--test",
        env!("CARGO_CRATE_NAME"),
        "--target-dir",
    ]);
    cargo.arg(built.parent().unwrap()).current_dir(workspace());
    let profile = match built.file_name().unwrap().to_str().unwrap() {
        "debug" => "test",
        profile => profile,
    };
    run(cargo.args(["--profile", profile]));
}

/// Builds the library with this test's profile, once, unless `QRT_LIBRARY` names one.
pub(crate) fn library() -> &'static Library {
    static BUILT: OnceLock<Library> = OnceLock::new();
    BUILT.get_or_init(|| {
        let file = match std::env::var_os("QRT_LIBRARY") {
            Some(named) => PathBuf::from(named),
            None => {
                build();
                profile_directory().join("libquorate.so")
            }
        };

        let dir = scratch();
        let shared = dir.path().join("shared");
        std::fs::create_dir(&shared).unwrap();
        // Links the library, so that a later build does not change it while a test is running.
        link(&file, &shared.join("libquorate.so.0"));
        std::os::unix::fs::symlink("libquorate.so.0", shared.join("libquorate.so")).unwrap();
        Library { shared, _dir: dir }
    })
}

fn link(from: &Path, to: &Path) {
    if std::fs::hard_link(from, to).is_err() {
        std::fs::copy(from, to).unwrap();
    }
}

/// Runs a command that must succeed, and returns its stdout.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let (out, err) = (
        String::from_utf8_lossy(&output.stdout).into_owned(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    );
    assert!(
        output.status.success(),
        "{command:?}: {}\n{out}\n{err}",
        output.status
    );
    out
}

/// Whether a program is installed; if not, reports that the test did not run.
pub(crate) fn require(test: &str, program: &str) -> bool {
    let installed = is_installed(program);
    if !installed {
        could_not_run(test, &format!("{program} is not installed"));
    }
    installed
}

/// Whether a program is installed.
fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(program).is_file())
}
