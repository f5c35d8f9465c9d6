//! Changes valid files as an input says, so that most of their structure stays.

const CHANGES_MAX: usize = 64;
/// The maximum size to which changes extend a file.
const FILE_BYTES_MAX: usize = 64 << 10;

/// The files after the changes, each of which has eight bytes: file, operation, position (u16) and
/// value (u32). Only the first `present` files exist before a change names them.
pub(crate) fn apply(originals: &[&[u8]], present: usize, changes: &[u8]) -> Vec<Option<Vec<u8>>> {
    let mut files: Vec<_> = originals
        .iter()
        .enumerate()
        .map(|(at, bytes)| (at < present).then(|| bytes.to_vec()))
        .collect();
    let (steps, _) = changes.as_chunks::<8>();
    for [file, step @ ..] in steps.iter().take(CHANGES_MAX) {
        let number = usize::from(*file) % files.len();
        change(&mut files[number], originals[number], *step);
    }
    files
}

fn change(file: &mut Option<Vec<u8>>, original: &[u8], step: [u8; 7]) {
    let [what, low, high, ref value @ ..] = step;
    let at = usize::from(u16::from_le_bytes([low, high]));
    let bytes = file.get_or_insert_with(|| original.to_vec());
    let amount = usize::from(u16::from_le_bytes([value[0], value[1]]));
    match what % 8 {
        0 => put(bytes, at, &value[..1]),
        1 => put(bytes, at, &value[..2]),
        2 => put(bytes, at, value),
        3 => put(bytes, at, &[*value, [0; 4]].concat()),
        4 => bytes.truncate(at),
        5 => bytes.resize((bytes.len() + amount).min(FILE_BYTES_MAX), value[2]),
        6 => {
            let copied = bytes.get(amount..amount + 512).map(<[u8]>::to_vec);
            put(bytes, at, &copied.unwrap_or_default());
        }
        _ => *file = None,
    }
}

fn put(bytes: &mut [u8], at: usize, new: &[u8]) {
    if let Some(old) = bytes.get_mut(at..at + new.len()) {
        old.copy_from_slice(new);
    }
}
