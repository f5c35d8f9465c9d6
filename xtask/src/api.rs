//! Runs the program in `xtask/api`, which compares the public API with the last release.

use std::path::Path;

use crate::task;
use crate::task::Result;

/// With the features of the lint `clippy`, so that both use one check of the dependencies.
const DOC: &str = "doc --workspace --features rivals,shop --no-deps --locked --quiet";
/// `-D warnings`, as `cargo clippy` passes it on.
const CLIPPY_ARGUMENTS: &str = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__";

/// Tests the comparison, and fails if rustdoc warns or a line of the released listings does not
/// hold. Leaves out Node.
pub(crate) fn check() -> Result {
    test("test_listings.py")?;
    test("test_http_api.py")?;
    // These take seconds, and rustdoc takes minutes.
    listings("check", "c python http")?;

    if task::is_installed("clang++") {
        test("test_cpp_api.py")?;
        listings("check", "cpp")?;
    } else {
        task::not_run("clang++".as_ref())?;
    }

    rustdoc()?;
    listings("check", "rust")
}

/// The same for the Node package, whose TypeScript must be installed. It is no part of [`check`],
/// because CI runs that while other steps install in the package's directory.
pub(crate) fn check_node() -> Result {
    test("test_node_api.py")?;
    listings("check", "node")
}

/// Adds the present API to the released listings, except for new hidden items.
pub(crate) fn renew() -> Result {
    // It installs TypeScript.
    task::run(&mut task::command(task::root().join("node/build.sh"), ""))?;
    rustdoc()?;
    listings("renew", "rust c cpp python node http")
}

fn test(file: &str) -> Result {
    task::run(task::python("-B -m unittest discover --quiet xtask/api --pattern").arg(file))
}

fn rustdoc() -> Result {
    let sysroot = task::output(&mut task::command("rustc", "--print sysroot"))?;
    let clippy = Path::new(sysroot.trim()).join("bin/clippy-driver");

    task::run(
        task::command("cargo", DOC)
            // Rustdoc needs a check of each of our libraries. With the variables of `cargo clippy`,
            // Cargo takes those of that lint, and does not check them again.
            .env("RUSTC_WORKSPACE_WRAPPER", clippy)
            .env("CLIPPY_ARGS", CLIPPY_ARGUMENTS)
            .env("RUSTDOC", task::root().join("xtask/api/rustdoc"))
            // The second flag keeps Cargo from taking the HTML of an earlier `cargo doc` for this
            // output.
            .env("RUSTDOCFLAGS", "-D warnings --cfg json"),
    )
}

fn listings(action: &str, languages: &str) -> Result {
    task::run(
        task::python("-B xtask/api/listings.py")
            .arg(action)
            .arg(task::root())
            .args(languages.split(' '))
            .arg("--rustdoc")
            .arg(task::target_dir().join("doc")),
    )
}
