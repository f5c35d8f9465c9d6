//! Runs the committed inputs of a fuzz target in an ordinary test.

use std::fs;
use std::path::Path;

/// Passes each file in `tests/fuzz/corpus/TARGET` to `run`. Fails if there is none.
pub fn replay_corpus(target: &str, run: fn(&[u8])) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
    let inputs: Vec<_> = fs::read_dir(corpus.join(target)).unwrap().collect();
    assert!(!inputs.is_empty(), "the corpus of {target} is empty");
    for input in inputs {
        let path = input.unwrap().path();
        println!("{}", path.display());
        run(&fs::read(path).unwrap());
    }
}
