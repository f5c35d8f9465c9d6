//! The pause and the dead letters of a consumer group as text.

use quorate_json::{DeadLettersView, PauseView};

use crate::output::encoding::counted;

pub(super) fn pause_end(pause: &PauseView) -> String {
    format!("until {}", pause.until.as_deref().unwrap_or("resumed"))
}

pub(super) fn lines(
    pause: Option<&PauseView>,
    letters: Option<&DeadLettersView>,
) -> impl Iterator<Item = String> {
    let pause = pause.map(|pause| format!("paused since {}, {}", pause.since, pause_end(pause)));
    let letters = letters.map(|letters| {
        let stored = letters
            .topic_records
            .map(|records| format!(", which holds {}", counted(records, "message")));
        format!(
            "{} since the brokers started, in topic {}{}",
            counted(letters.count, "dead letter"),
            letters.topic,
            stored.unwrap_or_default()
        )
    });
    pause.into_iter().chain(letters)
}
