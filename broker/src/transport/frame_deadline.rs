//! Deadlines for receiving the next frame of a stream. No clock: time is an argument.

use std::time::Duration;

use crate::transport::frame_assembler::PartialFrame;
use crate::transport::settings::Timings;

/// The deadline of the frame that a stream receives next.
#[derive(Debug)]
pub(crate) struct FrameDeadline {
    /// When the stream was opened; `None` once its first frame is complete.
    opened: Option<Duration>,
    /// The number of the incomplete frame, and when its first byte was seen.
    begun: Option<(u64, Duration)>,
}

impl FrameDeadline {
    pub(crate) const fn new(now: Duration) -> Self {
        Self {
            opened: Some(now),
            begun: None,
        }
    }

    /// Notes that a frame is complete.
    pub(crate) const fn handle_frame(&mut self) {
        self.opened = None;
    }

    /// Whether there is a deadline, for a caller that would have to read the clock.
    pub(crate) const fn applies(&self, partial: Option<PartialFrame>) -> bool {
        self.opened.is_some() || partial.is_some()
    }

    /// How long to wait for more bytes; `None`: without limit.
    ///
    /// The first frame must be complete `first_frame` after the stream was opened. A later frame
    /// may take `frame_grace`, and longer only while its average rate is at least
    /// `frame_bytes_per_second`. There is no deadline between frames.
    pub(crate) fn remaining(
        &mut self,
        now: Duration,
        partial: Option<PartialFrame>,
        timings: &Timings,
    ) -> Option<Duration> {
        if let Some(opened) = self.opened {
            return Some((opened + timings.first_frame).saturating_sub(now));
        }
        let partial = partial?;
        let since = match self.begun {
            Some((frame, since)) if frame == partial.frame => since,
            _ => now,
        };
        self.begun = Some((partial.frame, since));
        let rate = u64::from(timings.frame_bytes_per_second.max(1));
        let earned = Duration::from_millis(partial.received.saturating_mul(1_000) / rate);
        let limit = timings.frame_grace.max(earned);
        Some((since + limit).saturating_sub(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn partial(frame: u64, received: u64) -> Option<PartialFrame> {
        Some(PartialFrame { frame, received })
    }

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn first_frame_has_a_fixed_deadline() {
        let timings = Timings::default();
        let mut deadline = FrameDeadline::new(at(100));
        assert_eq!(deadline.remaining(at(100), None, &timings), Some(at(5)));
        assert_eq!(
            deadline.remaining(at(104), partial(0, 60_000), &timings),
            Some(at(1))
        );
        assert_eq!(
            deadline.remaining(at(106), partial(0, 60_001), &timings),
            Some(at(0))
        );
    }

    #[test]
    fn idle_stream_has_no_deadline_between_frames() {
        let timings = Timings::default();
        let mut deadline = FrameDeadline::new(at(0));
        deadline.handle_frame();
        assert_eq!(deadline.remaining(at(86_400), None, &timings), None);
    }

    #[test]
    fn slow_frame_times_out_after_the_grace() {
        let timings = Timings::default();
        let mut deadline = FrameDeadline::new(at(0));
        deadline.handle_frame();
        for second in 0..30 {
            let left = deadline.remaining(at(1_000 + second), partial(1, second + 1), &timings);
            assert_eq!(left, Some(at(30 - second)), "{second}");
        }
        assert_eq!(
            deadline.remaining(at(1_030), partial(1, 31), &timings),
            Some(at(0))
        );
    }

    #[test]
    fn frame_above_the_minimum_rate_may_exceed_the_grace() {
        let timings = Timings::default();
        let mut deadline = FrameDeadline::new(at(0));
        deadline.handle_frame();
        assert_eq!(
            deadline.remaining(at(0), partial(1, 2_048), &timings),
            Some(at(30))
        );
        let steady = deadline.remaining(at(60), partial(1, 2_048 * 60), &timings);
        assert_eq!(steady, Some(at(60)));
        let stalled = deadline.remaining(at(121), partial(1, 2_048 * 60), &timings);
        assert_eq!(stalled, Some(at(0)));
    }

    #[test]
    fn each_frame_has_its_own_grace() {
        let timings = Timings::default();
        let mut deadline = FrameDeadline::new(at(0));
        deadline.handle_frame();
        assert_eq!(
            deadline.remaining(at(10), partial(1, 1), &timings),
            Some(at(30))
        );
        assert_eq!(
            deadline.remaining(at(20), partial(1, 2), &timings),
            Some(at(20))
        );
        assert_eq!(
            deadline.remaining(at(50), partial(2, 1), &timings),
            Some(at(30))
        );
    }
}
