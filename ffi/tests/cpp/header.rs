//! Checks that `quorate.hpp` compiles without warnings.

use crate::compilers::{Language, compilers};
use crate::support;

#[quorate_tests::test]
fn cpp_classes_compile_without_warnings() {
    let dir = support::scratch();
    let file = dir.path().join("classes.cpp");
    // Only GCC has this warning, and `c++` may be Clang.
    let source = r#"
#ifndef __clang__
#pragma GCC diagnostic error "-Wuseless-cast"
#endif
#include "quorate.hpp"
int main() { return 0; }
"#;
    std::fs::write(&file, source).unwrap();

    let all = compilers().into_iter();
    for compiler in all.filter(|compiler| compiler.language == Language::Cpp) {
        for standard in ["c++17", "c++20"] {
            compiler.check(&file, standard);
        }
    }
}
