//! Section `group`: how a member consumes, and the settings that all members of a group share.

use std::time::Duration;

use quorate_protocol::internal::MEMBER_RECORDS_MAX;
use quorate_protocol::{
    Bounded, GroupSetting, GroupSettings, GroupStart, Start as WireStart, Text,
};

use crate::config::option_key::OptionKey;
use crate::position::Start;
use crate::text::parse;
use crate::text::parse::MILLISECOND;

/// The default of `group.in_flight_max`.
const IN_FLIGHT_MAX: usize = 1_000;
/// The longest `group.handle_timeout_ms`.
const HANDLE_TIMEOUT_MAX: Duration = Duration::from_secs(7 * 86_400);

/// When a member commits its acknowledgements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Commit {
    /// After they were acknowledged, within `group.commit_interval_ms`.
    #[default]
    OnAck,
    /// Like `OnAck`. In addition, asking for the next record acknowledges those returned before.
    /// Polling the group as a `Stream` acknowledges only those that were dropped.
    OnNext,
    /// Only when the application calls [`crate::Group::commit`]. Failures and rejections are stored
    /// at once.
    Manual,
}

#[derive(Debug, Clone)]
pub(crate) struct GroupOptions {
    pub(crate) member: Option<String>,
    pub(crate) session_timeout: Duration,
    in_flight_max: Option<usize>,
    /// How long a record may be in flight.
    pub(crate) handle_timeout: Option<Duration>,
    pub(crate) commit: Commit,
    pub(crate) commit_interval: Duration,
    /// Where the group begins if it does not exist yet.
    pub(crate) from: Option<Start>,
    /// The other shared settings that were set, in their text form.
    settings: Vec<(String, String)>,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            member: None,
            session_timeout: Duration::from_secs(10),
            in_flight_max: None,
            handle_timeout: None,
            commit: Commit::OnAck,
            commit_interval: Duration::from_millis(200),
            from: None,
            settings: Vec::new(),
        }
    }
}

impl GroupOptions {
    /// The maximum number of records that are delivered and not yet answered.
    pub(crate) fn in_flight_max(&self) -> usize {
        self.in_flight_max.unwrap_or(IN_FLIGHT_MAX)
    }

    /// How many leases this member may hold, including prefetched records. A configured
    /// `in_flight_max` limits both.
    pub(crate) fn leases_max(&self) -> usize {
        self.in_flight_max.unwrap_or(MEMBER_RECORDS_MAX)
    }

    pub(super) const KEYS: &[OptionKey] = &[
        OptionKey::new(
            "member",
            "",
            "a name: the member keeps its partitions while it restarts",
        ),
        OptionKey::new(
            "session_timeout_ms",
            "10000",
            "how long a silent member keeps its partitions: 2 s to 1 h",
        ),
        OptionKey::new(
            "in_flight_max",
            "1000",
            "records that the program has without an answer: at most 16384",
        ),
        OptionKey::new(
            "handle_timeout_ms",
            "0",
            "how long the program may have a record without an answer; 0: no limit",
        ),
        OptionKey::new(
            "commit",
            "on_ack",
            "`on_ack`; `on_next`: asking for the next record acknowledges those before; `manual`",
        ),
        OptionKey::new(
            "commit_interval_ms",
            "200",
            "how soon acknowledgements are stored",
        ),
        OptionKey::new(
            "order",
            "partition",
            "`partition`; `none`: a work queue; `key`: a work queue that keeps the order of each key",
        ),
        OptionKey::new(
            "from",
            "earliest",
            "where a new group begins: `earliest`, `latest` or `time:T`",
        ),
        OptionKey::new(
            "retry_attempts_max",
            "0",
            "failed attempts after which a record is parked; 0: no limit; 16 for a group that is created with `dead_letter`",
        ),
        OptionKey::new(
            "retry_backoff_ms",
            "1000",
            "the wait before the second attempt; it doubles up to 60 s",
        ),
        OptionKey::new(
            "dead_letter",
            "",
            "a topic that gets a copy of each record that would be parked",
        ),
        OptionKey::new(
            "release",
            "false",
            "`true`: delete messages once all groups are done with them",
        ),
        OptionKey::new(
            "priority",
            "false",
            "`true`: each member prefers its topics in the order in which it has named them",
        ),
    ];
    const COMMITS: &[(&str, Commit)] = &[
        ("on_ack", Commit::OnAck),
        ("on_next", Commit::OnNext),
        ("manual", Commit::Manual),
    ];
    const MEMBER_BYTES_MAX: usize = 128;

    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<bool, String> {
        match key {
            "member" => {
                if text.is_empty() || text.len() > Self::MEMBER_BYTES_MAX {
                    let most = Self::MEMBER_BYTES_MAX;
                    return Err(format!("the name of a member has 1 to {most} bytes"));
                }
                self.member = Some(text.to_owned());
            }
            "session_timeout_ms" => {
                let timeout = parse::duration(text, MILLISECOND)?;
                if !(Duration::from_secs(2)..=Duration::from_secs(3_600)).contains(&timeout) {
                    return Err(format!("{timeout:?} is not between 2s and 1h"));
                }
                self.session_timeout = timeout;
            }
            "in_flight_max" => {
                let most: usize = parse::count(text)?;
                if !(1..=MEMBER_RECORDS_MAX).contains(&most) {
                    return Err(format!("{most} is not between 1 and {MEMBER_RECORDS_MAX}"));
                }
                self.in_flight_max = Some(most);
            }
            "handle_timeout_ms" => {
                let timeout = parse::duration(text, MILLISECOND)?;
                if timeout > HANDLE_TIMEOUT_MAX {
                    return Err(format!("{timeout:?} is more than 7 days"));
                }
                self.handle_timeout = (!timeout.is_zero()).then_some(timeout);
            }
            "commit" => self.commit = parse::word(text, Self::COMMITS)?,
            "commit_interval_ms" => self.commit_interval = parse::duration(text, MILLISECOND)?,
            "from" => self.start_at(Start::parse_for_group(text)?)?,
            shared if GroupSettings::has(shared) => self.share(shared, text.to_owned())?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Sets where the group begins if it does not exist yet.
    pub(crate) fn start_at(&mut self, from: Start) -> Result<(), String> {
        match from {
            Start::Earliest | Start::Latest | Start::Time(_) | Start::Ago(_) => {
                self.from = Some(from);
                Ok(())
            }
            Start::Offset(_) | Start::Last(_) => {
                let how = "a group begins at `earliest`, `latest` or `time:T`; `quorate group reset` \
                           moves it to an offset";
                Err(how.to_owned())
            }
        }
    }

    fn share(&mut self, name: &str, text: String) -> Result<(), String> {
        let valid = GroupSettings::default().set(name, &text);
        // The caller names the option.
        valid.map_err(|error| error.why().to_owned())?;
        self.settings.retain(|(known, _)| known != name);
        self.settings.push((name.to_owned(), text));
        Ok(())
    }

    /// The shared settings that this member expects. `now_us` is the cluster's time.
    pub(crate) fn expected(&self, now_us: u64) -> Bounded<GroupSetting, 16> {
        let from = self
            .from
            .map(|from| match WireStart::try_from(from.to_wire(now_us)) {
                Ok(WireStart::Latest) => GroupStart::Latest,
                Ok(WireStart::Time(micros)) => GroupStart::Time(micros),
                _ => GroupStart::Earliest,
            });
        let from = from.map(|from| ("from".to_owned(), from.to_string()));
        let settings = self.settings.iter().cloned().chain(from);
        Bounded::clipped(settings.map(|(name, value)| GroupSetting {
            name: Text::clipped(&name),
            value: Text::clipped(&value),
        }))
    }
}
