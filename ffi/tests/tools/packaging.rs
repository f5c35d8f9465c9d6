//! Checks that pkg-config, CMake, C++ and Python programs find the installed library.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use tempfile::TempDir;

use crate::broker::TestBroker;
use crate::compilers::{CC, CXX};
use crate::support;
use crate::support::{require, run};

/// The command that installs the library that the other tests use.
fn install(prefix: &Path) -> Command {
    support::library();
    let mut install = Command::new(support::workspace().join("ffi/install.sh"));
    install.arg("--prefix").arg(prefix);
    install
        .arg("--from")
        .arg(quorate_tests::profile_directory());
    install
}

/// An installed prefix, created once.
fn prefix() -> &'static Path {
    static INSTALLED: OnceLock<TempDir> = OnceLock::new();
    let dir = INSTALLED.get_or_init(|| {
        let dir = support::scratch();
        run(&mut install(&dir.path().join("installed")));
        // The prefix must work after it was moved.
        std::fs::rename(dir.path().join("installed"), dir.path().join("moved")).unwrap();
        dir
    });
    Box::leak(dir.path().join("moved").into_boxed_path())
}

fn write_script(file: &Path, text: &str) {
    std::fs::write(file, text).unwrap();
    std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// A fake Cargo in `dir`, which reports that it has built the libraries in `built`. It records its
/// arguments and its environment in the file `call`.
fn fake_cargo(dir: &Path, built: &Path) -> PathBuf {
    let script = format!(
        r#"#!/bin/sh
if [ "$1" = -vV ]; then echo "host: x86_64-unknown-linux-gnu"; exit; fi
(echo "$*"; env | grep -E '^(CC_|CARGO_TARGET_|RUSTFLAGS)') > "{call}"
echo '{{"reason":"compiler-artifact","filenames":["{built}/libquorate.so","{built}/libquorate.a"]}}'
"#,
        call = dir.join("call").display(),
        built = built.display(),
    );
    write_script(&dir.join("cargo"), &script);
    dir.join("cargo")
}

/// The command that installs into `dir`, where a fake Cargo has built `shared` and the archive.
fn install_fakes(dir: &Path, shared: &str) -> Command {
    for file in [shared, "libquorate.a"] {
        std::fs::write(dir.join(file), "built").unwrap();
    }
    let mut install = Command::new(support::workspace().join("ffi/install.sh"));
    install.arg("--prefix").arg(dir.join("prefix"));
    install.env("CARGO", fake_cargo(dir, dir));
    install
}

fn read(file: PathBuf) -> String {
    std::fs::read_to_string(file).unwrap()
}

fn example(name: &str) -> PathBuf {
    support::workspace().join("ffi/examples").join(name)
}

fn publishes_and_reads(broker: &TestBroker, program: &Path) {
    let mut command = broker.command(program);
    run(command
        .args(["orders", "20"])
        .env("LD_LIBRARY_PATH", prefix().join("lib")));
}

#[quorate_tests::test]
fn install_creates_all_files() {
    let files = [
        "lib/libquorate.so",
        "lib/libquorate.so.0",
        "lib/libquorate.a",
        "lib/pkgconfig/quorate.pc",
        "lib/cmake/quorate/quorateConfig.cmake",
        "lib/cmake/quorate/quorateConfigVersion.cmake",
        "include/quorate.h",
        "include/quorate.hpp",
    ];
    for file in files {
        assert!(prefix().join(file).exists(), "{file}");
    }
}

#[quorate_tests::test]
fn install_updates_the_cache_of_the_loader() {
    let dir = support::scratch();
    let (prefix, tools) = (dir.path().join("installed"), dir.path().join("tools"));
    std::fs::create_dir(&tools).unwrap();
    // A fake ldconfig: lists the library's directory, and records each update of the cache.
    let updates = dir.path().join("updates");
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in\n*-v*) echo \"{}: (from a test)\" ;;\n*) echo x >> \"{}\" ;;\nesac\n",
        prefix.join("lib").display(),
        updates.display()
    );
    write_script(&tools.join("ldconfig"), &script);
    let mut path = OsString::from(&tools);
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap());

    run(install(&prefix).env("PATH", &path));
    assert_eq!(std::fs::read_to_string(&updates).unwrap(), "x\n");
    // The loader does not search this directory, and a package is installed on another machine.
    let elsewhere = dir.path().join("elsewhere");
    let said = run(install(&elsewhere).env("PATH", &path));
    assert!(said.contains("LD_LIBRARY_PATH"), "{said}");
    let said = run(install(&prefix)
        .arg("--destdir")
        .arg(dir.path().join("package"))
        .env("PATH", &path));
    assert!(said.contains("run ldconfig"), "{said}");
    assert_eq!(std::fs::read_to_string(&updates).unwrap(), "x\n");
}

#[quorate_tests::test]
fn install_takes_what_cargo_built_for_the_target() {
    let target = "armv7-unknown-linux-musleabihf";
    for by_variable in [false, true] {
        let dir = support::scratch();
        let mut install = install_fakes(dir.path(), "libquorate.so");
        if by_variable {
            install.env("CARGO_BUILD_TARGET", target);
        } else {
            install.args(["--target", target]);
        };
        let said = run(install.args(["--cc", "device-gcc", "--tls", "ring"]));
        assert!(said.contains("on the machine where"), "{said}");
        assert_eq!(read(dir.path().join("prefix/lib/libquorate.so")), "built");
        let call = read(dir.path().join("call"));
        for part in [
            "--target armv7-unknown-linux-musleabihf",
            "--no-default-features --features ring",
            "CC_armv7_unknown_linux_musleabihf=device-gcc",
            "CARGO_TARGET_ARMV7_UNKNOWN_LINUX_MUSLEABIHF_LINKER=device-gcc",
            "target-feature=-crt-static",
        ] {
            assert!(call.contains(part), "{part}: {call}");
        }
    }
}

#[quorate_tests::test]
fn install_refuses_wrong_options_and_writes_nothing() {
    let dir = support::scratch();
    for (options, cause) in [
        (&["--tls", "openssl"][..], "--tls must be"),
        (&["--tls", "ring", "--from", "."], "--from builds nothing"),
        (&["--from", "docs"], "docs has no libquorate"),
    ] {
        let mut install = install_fakes(dir.path(), "libquorate.so");
        let output = install.args(options).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(cause), "{said}");
        assert!(!dir.path().join("prefix").exists());
    }
}

#[quorate_tests::test]
fn install_uses_the_names_of_macos_for_a_dylib() {
    let dir = support::scratch();
    let libdir = dir.path().join("prefix/lib/arm64");
    let mut install = install_fakes(dir.path(), "libquorate.dylib");
    let said = run(install.arg("--libdir").arg(libdir.join("")));
    assert!(!said.contains("ldconfig"), "{said}");
    for name in ["libquorate.dylib", "libquorate.0.dylib"] {
        assert_eq!(read(libdir.join(name)), "built");
    }
    let description = read(libdir.join("pkgconfig/quorate.pc"));
    for line in [
        "prefix=${pcfiledir}/../../..",
        "libdir=${prefix}/lib/arm64",
        "Libs: -L${libdir} -lquorate -Wl,-rpath,${libdir}",
        "Libs.private: -liconv -Wl,-dead_strip",
    ] {
        assert!(
            description.lines().any(|found| found == line),
            "{description}"
        );
    }
}

#[quorate_tests::test]
fn ring_replaces_aws_lc() {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "-p", "quorate-ffi", "--edges=normal"]);
    tree.args(["--no-default-features", "--features=ring", "--prefix=none"]);
    // With this setting, the features of all crates in the workspace would count.
    tree.env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION");
    let crates = run(tree.current_dir(support::workspace()));
    assert!(
        crates.contains("\nring v") && !crates.contains("aws-lc"),
        "{crates}"
    );
}

#[quorate_tests::test]
fn pkg_config_builds_a_working_program() {
    if !require("packaging with pkg-config", "pkg-config") {
        return;
    }
    let (broker, dir) = (TestBroker::new(), support::scratch());
    let pkg_config = prefix().join("lib/pkgconfig");
    let line = |cc: &str, options: &str, out: &Path| {
        let line = format!(
            "{cc} -std=c99 -Wall -Wextra -Werror {} $(pkg-config {options} --cflags --libs quorate) -o {}",
            example("publish.c").display(),
            out.display()
        );
        let mut shell = Command::new("sh");
        run(shell
            .args(["-c", &line])
            .env("PKG_CONFIG_PATH", &pkg_config));
    };
    let shared = dir.path().join("shared");
    line("cc", "", &shared);
    publishes_and_reads(&broker, &shared);
    if require("the name by which a program needs the library", "readelf") {
        let needed = run(Command::new("readelf").arg("-d").arg(&shared));
        assert!(
            needed.contains("Shared library: [libquorate.so.0]"),
            "{needed}"
        );
    }
    if !CC.links_statically("a static program with pkg-config") {
        return;
    }
    let alone = dir.path().join("static");
    line("cc -static", "--static", &alone);
    run(broker.command(&alone).args(["orders", "20"]));
}

#[quorate_tests::test]
fn static_library_links_into_a_working_program() {
    let (broker, dir) = (TestBroker::new(), support::scratch());
    let program = dir.path().join("static");
    let mut cc = Command::new("cc");
    cc.arg(example("publish.c"))
        .arg("-I")
        .arg(prefix().join("include"));
    cc.arg(prefix().join("lib/libquorate.a"))
        .args(["-lpthread", "-lm", "-ldl"]);
    run(cc.arg("-o").arg(&program));
    run(broker.command(&program).args(["orders", "20"]));
}

/// CMake writes Makefiles by default, but can be installed without make.
fn require_cmake() -> bool {
    let test = "packaging with CMake";
    require(test, "cmake") && require(test, "make")
}

#[quorate_tests::test]
fn cmake_finds_the_package() {
    if !require_cmake() {
        return;
    }
    let (broker, dir) = (TestBroker::new(), support::scratch());
    let mut project = "cmake_minimum_required(VERSION 3.13)\nproject(consumer C)\n\
         find_package(quorate 0.1 CONFIG REQUIRED)\n"
        .to_owned();
    let mut programs = vec![("publish", "publish.c", "quorate::quorate")];
    if cfg!(target_os = "linux") {
        programs.push(("plain", "publish.c", "quorate::static"));
        programs.push((
            "collected",
            "publish.c",
            "quorate::static -Wl,--gc-sections",
        ));
    }
    if CC.links_statically("a static program with CMake") {
        programs.push(("publish_static", "publish.c", "quorate::static -static"));
    }
    if CXX.works("a C++ program with CMake") {
        project.push_str("enable_language(CXX)\nset(CMAKE_CXX_STANDARD 17)\n");
        programs.push(("roundtrip", "roundtrip.cpp", "quorate::quorate"));
    }
    project.extend(programs.iter().map(|(program, source, libraries)| {
        format!(
            "add_executable({program} \"{}\")\ntarget_link_libraries({program} {libraries})\n",
            example(source).display()
        )
    }));
    std::fs::write(dir.path().join("CMakeLists.txt"), project).unwrap();
    let build = dir.path().join("build");
    let mut configure = Command::new("cmake");
    configure.arg("-S").arg(dir.path()).arg("-B").arg(&build);
    run(configure.arg(format!("-DCMAKE_PREFIX_PATH={}", prefix().display())));
    run(Command::new("cmake").arg("--build").arg(&build));
    for (program, _, _) in programs {
        run(broker.command(&build.join(program)).args(["orders", "20"]));
    }

    if cfg!(target_os = "linux") {
        let bytes = |program| std::fs::metadata(build.join(program)).unwrap().len();
        assert_eq!(bytes("plain"), bytes("collected"), "unused code is linked");
    }
}

#[quorate_tests::test]
fn cmake_builds_the_library_with_fetch_content() {
    if !require_cmake() {
        return;
    }
    support::library();
    let (broker, dir) = (TestBroker::new(), support::scratch());
    let reference = read(support::workspace().join("docs/clients/c.md"));
    let (_, lines) = reference.split_once("```cmake\n").unwrap();
    let (lines, _) = lines.split_once("```").unwrap();
    let project = format!(
        "cmake_minimum_required(VERSION 3.14)\nproject(consumer C)\n\
         add_executable(program \"{}\")\n{lines}",
        example("publish.c").display(),
    );
    std::fs::write(dir.path().join("CMakeLists.txt"), project).unwrap();
    let cargo = fake_cargo(dir.path(), &quorate_tests::profile_directory());
    let build = dir.path().join("build");
    let mut configure = Command::new("cmake");
    configure.arg("-S").arg(dir.path()).arg("-B").arg(&build);
    let source = support::workspace().display();
    configure.arg(format!("-DFETCHCONTENT_SOURCE_DIR_QUORATE={source}"));
    configure.arg(format!("-DQUORATE_CARGO={}", cargo.display()));
    run(configure.arg("-DQUORATE_TLS=ring"));
    run(Command::new("cmake").arg("--build").arg(&build));
    assert!(read(dir.path().join("call")).contains("--features ring"));
    run(broker
        .command(&build.join("program"))
        .args(["orders", "20"]));
    let again = run(Command::new("cmake").arg("--build").arg(&build));
    assert!(!again.contains("Linking"), "{again}");
}

#[quorate_tests::test]
fn python_binds_the_library_with_ctypes() {
    if !require("binding with Python", "python3") {
        return;
    }
    let broker = TestBroker::new();
    let mut python = broker.command("python3".as_ref());
    python.arg(example("publish.py")).args(["orders", "200"]);
    let library = prefix().join("lib/libquorate.so.0");
    let output = run(python.env("QUORATE_LIBRARY", library));
    let (acked, described) = output.split_once('\n').unwrap();
    assert_eq!(acked, "acked 200");
    let described: serde_json::Value = serde_json::from_str(described).unwrap();
    assert_eq!(described["records"], 200);
}
