//! Sets `cfg(simulator)` where the simulator can replace functions of the C library: it relies on
//! the calling convention of x86-64, and on dynamic linking with glibc.
//!
//! Exports those functions, because newer versions of the crate `getrandom` look them up with
//! `dlsym`. That has no effect on programs that do not define them.

// A dependency only for its features.
use syn as _;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-check-cfg=cfg(simulator)");
    let target = ["ARCH", "OS", "ENV"]
        .map(|part| std::env::var(format!("CARGO_CFG_TARGET_{part}")).unwrap_or_default());
    if target != ["x86_64", "linux", "gnu"] {
        return;
    }
    println!("cargo:rustc-cfg=simulator");
    for symbol in ["getrandom", "getentropy", "clock_gettime", "syscall"] {
        println!("cargo:rustc-link-arg-tests=-Wl,--export-dynamic-symbol={symbol}");
    }
}
