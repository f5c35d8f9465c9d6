//! The attribute `#[quorate_tests::test]`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Makes a function a test that fails if it does not end before its deadline. An `async` function
/// gets a runtime as from `#[tokio::test]`, and may have the argument `start_paused = true`. Tests
/// with the argument `full_load` run one at a time.
///
/// # Panics
/// The item is no function, or the attribute has another argument.
#[proc_macro_attribute]
pub fn test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    let words: Vec<_> = function.clone().into_iter().map(text).collect();
    let mut parts = words.split(|word| word == "fn");
    let qualifiers = parts.next().unwrap_or_default();
    let name = parts.next().and_then(<[_]>::first).expect("a function");
    let is_async = qualifiers.iter().any(|word| word == "async");
    let arguments: String = arguments.into_iter().map(text).collect();
    let call = match (is_async, arguments.as_str()) {
        (false, "" | "full_load") => format!("run_blocking({name})"),
        (true, "" | "full_load") => format!("run_async({name}, |runtime| runtime)"),
        (true, "start_paused=true") => {
            format!("run_async({name}, |runtime| runtime.start_paused(true))")
        }
        _ => panic!("the argument is `full_load`, or `start_paused = true` for an async function"),
    };
    // The function stays as it is written, inside a test of the same name, so that lints and
    // messages point at its source.
    let mut body = function;
    if arguments == "full_load" {
        body.extend(tokens(
            "let _turn = ::quorate_tests::deadline::FULL_LOAD.lock();",
        ));
    }
    body.extend(tokens(&format!("::quorate_tests::deadline::{call};")));
    let mut test = tokens(&format!("#[::core::prelude::v1::test] fn {name}()"));
    test.extend([TokenTree::from(Group::new(Delimiter::Brace, body))]);
    test
}

fn text(token: TokenTree) -> String {
    token.to_string()
}

fn tokens(source: &str) -> TokenStream {
    source.parse().expect("valid Rust")
}
