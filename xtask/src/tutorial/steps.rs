//! Turns docs/start.md into a shell script, and compares its output with the page.
//!
//! cli/tests/cli/readme.rs includes this file, so it uses nothing else of this crate.

/// Replaces `PID` in the tutorial: the process id of the leader, among the brokers of this
/// `quorate dev`.
const LEADER_PID: &str = r#"$(
    leader=$(quorate topic describe orders --json | sed 's/.*"leader":\([0-9]*\).*/\1/')
    pgrep -P "$PPID" -f "/broker-$leader/"
)"#;

/// The line that the script prints before each command of the tutorial.
const SEPARATOR: &str = "=====";

/// A command of the tutorial, and the output that the page shows below it.
pub(crate) struct TutorialStep<'a> {
    command: &'a str,
    shown: Vec<&'a str>,
}

/// The commands of the tutorial.
pub(crate) fn parse(page: &str) -> Vec<TutorialStep<'_>> {
    let steps = commands(page);
    assert!(steps.len() > 10, "the tutorial has hardly any command");
    steps
}

/// The commands of all `console` blocks of a page, in order.
pub(crate) fn commands(page: &str) -> Vec<TutorialStep<'_>> {
    let mut steps = Vec::new();
    for rest in page.split("```console\n").skip(1) {
        let block = rest.lines().take_while(|line| !line.starts_with("```"));
        for line in block {
            if let Some(command) = line.strip_prefix("$ ") {
                let shown = Vec::new();
                steps.push(TutorialStep { command, shown });
            } else if let Some(step) = steps.last_mut() {
                step.shown.push(line);
            }
        }
    }
    steps
}

/// The script for `quorate dev --nodes 3 -- sh -ec SCRIPT`.
pub(crate) fn script(steps: &[TutorialStep<'_>]) -> String {
    let mut lines = Vec::new();
    for step in steps {
        lines.push(format!("echo {SEPARATOR}"));
        lines.push(step.command.replace("PID", LEADER_PID));
    }
    lines.join("\n")
}

/// Compares what `quorate dev` has printed with the tutorial. Returns the commands with their
/// output.
pub(crate) fn compare(
    steps: &[TutorialStep<'_>],
    stdout: &str,
    stderr: &str,
) -> Result<String, String> {
    let transcript = compare_outputs(steps, stdout)?;
    if !stderr.contains("killed by signal 9") {
        return Err(format!("no broker was killed:\n{stderr}"));
    }
    Ok(transcript)
}

/// Compares the output of each command with its page. Returns the commands with their output.
pub(crate) fn compare_outputs(steps: &[TutorialStep<'_>], stdout: &str) -> Result<String, String> {
    let outputs: Vec<_> = stdout.split(SEPARATOR).skip(1).map(str::trim).collect();
    if outputs.len() != steps.len() {
        return Err(format!("not every command has run:\n{stdout}"));
    }

    let mut transcript = Vec::new();
    for (TutorialStep { command, shown }, output) in steps.iter().zip(outputs) {
        let expected = shown.iter().copied().map(stable_words);
        // Where the page shows no output, the command only has to succeed.
        if !shown.is_empty() && !expected.eq(output.lines().map(stable_words)) {
            let shown = shown.join("\n");
            return Err(format!("`{command}` printed\n{output}\nand not\n{shown}"));
        }
        transcript.push(format!("$ {command}\n{output}").trim_end().to_owned());
    }
    Ok(transcript.join("\n"))
}

/// The words of a line of output that are the same in every run.
fn stable_words(line: &str) -> Vec<&str> {
    let mut words: Vec<_> = line.split([' ', ',']).collect();
    words.retain(|word| !word.is_empty() && !word.starts_with("\"term\":"));
    words.retain(|word| !word.starts_with("\"timestamp\":"));
    let is_time = |word: &str| word.ends_with('Z') && word.contains(':');
    match words.as_slice() {
        // A receipt, without its term and its latency.
        [position, "term", _, level @ .., _, _] => [&[*position], level].concat(),
        // The page shows a record as on a terminal; a pipe gets only its value.
        [_, position, value @ ..] if position.contains('@') => value.to_vec(),
        // Tables have times too.
        _ => words.into_iter().filter(|word| !is_time(word)).collect(),
    }
}
