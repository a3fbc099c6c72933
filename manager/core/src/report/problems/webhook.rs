//! A webhook's settings, and what it has been told.

use std::time::Duration;

use skep_api::{Error, ErrorKind, KeyText, Result, Time, excerpt, format_duration};

use crate::state::{
    CAUSE_BYTES_MAX, Change, Delivery, Problem, View, Webhook, WebhookType, one_line, refused,
};

/// Each webhook has a record that is rewritten with every message.
const WEBHOOKS_MAX: usize = 16;
/// A name appears in the title of a message.
const NAME_CHARS_MAX: usize = 40;
/// A longer delay or interval would hide a problem for days.
const PERIOD_MAX: Duration = Duration::from_secs(24 * 3600);
const PERIOD_DEFAULT: Duration = Duration::from_secs(60);
/// The delays after consecutive failures. The last one repeats.
const RETRY_SECS: [u64; 7] = [1, 5, 15, 30, 60, 120, 300];
/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The longest time after a failed heartbeat, so that a retry arrives within a check's grace.
const HEARTBEAT_RETRY_MAX: Duration = Duration::from_secs(30);

/// Why a request failed.
#[derive(Debug, Clone, Default)]
pub struct Failure {
    /// The reason, without the address.
    pub reason: String,
    /// The delay that the receiver demanded.
    pub retry_after: Duration,
    /// The status of the response; 0 without one.
    pub status: u16,
}

impl WebhookType {
    const ALL: [Self; 5] = [Self::Json, Self::Slack, Self::Discord, Self::Ntfy, Self::Heartbeat];

    /// Its name in commands and tables.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Ntfy => "ntfy",
            Self::Heartbeat => "heartbeat",
        }
    }

    /// The inverse of [`Self::name`].
    pub fn parse(name: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
            Error::invalid(format!("`{}` is not a type of webhook", excerpt(name)))
                .hint("use json, slack, discord, ntfy or heartbeat")
        })
    }

    /// Whether a request with this outcome must not be repeated until a person has acted.
    ///
    /// Slack and Discord say so of a malformed message, and of an address that is revoked, restricted
    /// or unknown. Standard Webhooks asks for retries after any status except 410, because the
    /// receiver may not have its signing key yet.
    const fn is_final(self, status: u16) -> bool {
        match self {
            Self::Slack | Self::Discord => matches!(status, 400 | 401 | 403 | 404 | 410),
            Self::Ntfy => matches!(status, 401 | 403 | 410),
            Self::Json | Self::Heartbeat => status == 410,
        }
    }

    /// The [period](Webhook::period) that a user's flags ask for.
    pub fn period(self, delay: Option<Duration>, interval: Option<Duration>) -> Result<Duration> {
        let (flag, period, least) = match (self, delay, interval) {
            (Self::Heartbeat, None, period) => ("--interval", period, Duration::from_secs(1)),
            (Self::Heartbeat, Some(_), _) => {
                return Err(Error::invalid("a heartbeat has no --delay").hint("use --interval"));
            }
            (_, period, None) => ("--delay", period, Duration::ZERO),
            (_, _, Some(_)) => {
                return Err(Error::invalid("only a heartbeat has an --interval")
                    .hint("use --delay, or --type heartbeat"));
            }
        };
        let period = period.unwrap_or(PERIOD_DEFAULT);
        if period < least || period > PERIOD_MAX {
            let [least, got] = [least, period].map(format_duration);
            return Err(Error::invalid(format!("{flag} must be from {least} to 24h, got {got}")));
        }
        Ok(period)
    }
}

impl Webhook {
    /// A webhook that has been told nothing.
    pub fn new(id: String, kind: WebhookType, url: KeyText, period: Duration) -> Self {
        let (key, delivery) = Default::default();
        Self { id, kind, url, key, period, has_tenants: false, is_paused: false, delivery }
    }

    /// All webhooks, by name.
    pub fn all(view: &View) -> impl Iterator<Item = (&str, &Self)> {
        view.all::<Self>()
    }

    /// The webhook that a user names.
    pub fn find<'a>(view: &'a View, name: &str) -> Result<&'a Self> {
        view.get::<Self>(name).ok_or_else(|| {
            Error::not_found(format!("webhook {} not found", excerpt(name)))
                .hint("`skep webhook ls` lists the webhooks")
        })
    }

    /// Admits it as a new webhook.
    pub fn admit_create(&self, view: &View, name: &str) -> Result<Change> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
        if name.len() > NAME_CHARS_MAX
            || !name.starts_with(|c: char| c.is_ascii_alphanumeric())
            || name.ends_with('-')
            || !name.chars().all(is_allowed)
        {
            // The value is not repeated, because it may be the address in the wrong place.
            return Err(Error::invalid(format!(
                "a webhook's name must be 1 to {NAME_CHARS_MAX} letters, digits and inner hyphens"
            ))
            .hint("choose a name such as `team-chat`"));
        }
        if self.has_tenants && self.kind == WebhookType::Heartbeat {
            return Err(Error::invalid("a heartbeat reports no problems").hint("omit --tenants"));
        }
        if view.get::<Self>(name).is_some() {
            let message = format!("webhook {name} already exists");
            return Err(Error::new(ErrorKind::AlreadyExists, message)
                .hint(format!("choose another name, or remove it: skep webhook rm {name}")));
        }
        if Self::all(view).count() >= WEBHOOKS_MAX {
            return Err(refused(format!("a swarm can have at most {WEBHOOKS_MAX} webhooks"))
                .hint("remove one with `skep webhook rm`"));
        }
        Ok(view.put_record(name, "", self))
    }

    /// Admits its removal.
    pub fn admit_remove(view: &View, name: &str) -> Result<Vec<Change>> {
        Self::find(view, name)?;
        Ok(Vec::from_iter(view.remove_record::<Self>(name)))
    }

    /// Admits the end of its pause.
    pub fn admit_resume(view: &View, name: &str) -> Result<Vec<Change>> {
        let stored = Self::find(view, name)?;
        let mut resumed = Self { is_paused: false, ..stored.clone() };
        resumed.delivery.error.clear();
        resumed.delivery.retry_at = Time::ZERO;
        Ok(Vec::from_iter(stored.is_paused.then(|| view.put_record(name, "", &resumed))))
    }

    /// Pauses the webhooks of a restored swarm. A copy's heartbeat would hide the original's death.
    pub fn pause_all(view: &View) -> Vec<Change> {
        let paused = Self::all(view).map(|(name, stored)| {
            let announced = stored.delivery.announced.clone();
            let delivery = Delivery { announced, ..Delivery::default() };
            view.put_record(name, "", &Self { is_paused: true, delivery, ..stored.clone() })
        });
        paused.collect()
    }

    /// Whether it still exists under `name`, and is not paused.
    pub fn is_active(&self, view: &View, name: &str) -> bool {
        view.get::<Self>(name).is_some_and(|stored| stored.id == self.id && !stored.is_paused)
    }

    /// The change that stores its progress, if there is any.
    pub fn save(&self, view: &View, name: &str) -> Option<Change> {
        let has_changed = self.is_active(view, name) && view.get::<Self>(name) != Some(self);
        has_changed.then(|| view.put_record(name, "", self))
    }

    /// Notes the outcome of a request. A heartbeat that stays as it was changes nothing.
    pub fn record(&mut self, outcome: std::result::Result<(), Failure>, now: Time) {
        let delivery = &mut self.delivery;
        let Err(failure) = outcome else {
            let mut announced = std::mem::take(&mut delivery.announced);
            let message = delivery.pending.take().unwrap_or_default();
            for problem in message.resolved {
                announced.remove(&problem.id);
            }
            for problem in message.started {
                let brief = Problem { cause: String::new(), command: String::new(), ..problem };
                announced.insert(brief.id.clone(), brief);
            }
            *delivery = Delivery { announced, ..Delivery::default() };
            return;
        };
        if delivery.error.is_empty() {
            delivery.failing_since = now;
        }
        delivery.error = one_line(&failure.reason, CAUSE_BYTES_MAX);
        self.is_paused |= self.kind.is_final(failure.status);
        if let Some(message) = delivery.pending.as_mut().filter(|_| failure.status == 413) {
            // The receiver accepts less than others do. The rest stays due.
            let count = message.started.len() + message.resolved.len();
            if count > 1 {
                message.truncate(count / 2);
                message.at = now;
            }
        }
        let mut delay = failure.retry_after.min(RETRY_AFTER_MAX);
        if self.kind != WebhookType::Heartbeat {
            let step = delivery.failures.min(RETRY_SECS.len() - 1);
            delay = delay.max(Duration::from_secs(RETRY_SECS[step]));
            delivery.failures = step + 1;
        }
        if !delay.is_zero() {
            delivery.retry_at = now.after(delay);
        }
    }

    /// Notes that the receiver has accepted a test. A pending message is retried at once, and its
    /// outcome decides whether the webhook still fails.
    pub fn record_test(&mut self, now: Time) {
        if self.delivery.pending.is_some() {
            self.delivery.retry_at = Time::ZERO;
        } else if !self.is_paused {
            self.record(Ok(()), now);
        }
    }

    /// The time from a heartbeat to the next one.
    pub fn heartbeat_interval(&self) -> Duration {
        if self.delivery.error.is_empty() {
            self.period
        } else {
            self.period.min(HEARTBEAT_RETRY_MAX)
        }
    }

    /// Whether it is meant to hear of `problem`. Only an administrator can repair a backup.
    pub fn covers(&self, problem: &Problem) -> bool {
        problem.is_alerting()
            && (self.has_tenants || !problem.is_of_tenant || problem.kind == super::backups::KIND)
    }

    pub(super) fn problem(&self, name: &str, now: Time) -> Option<Problem> {
        let failed = self.delivery.failing_since;
        let (cause, since, verb) = match (self.is_paused, self.delivery.error.as_str()) {
            (true, "") => {
                ("it is paused, because the swarm was restored".to_owned(), now, "resume")
            }
            (true, error) => (format!("it is paused, because {error}"), failed, "rm"),
            (false, "") => return None,
            (false, error) => (error.to_owned(), failed, "test"),
        };
        let problem = Problem::new("webhook-failing", &self.id, name, &cause, since);
        Some(problem.with_command(format!("skep webhook {verb} {name}")))
    }

    /// Whether `problem` is its own failure, of which it cannot be told in time.
    pub(super) fn is_subject_of(&self, problem: &Problem) -> bool {
        problem.id.strip_prefix("webhook-failing/") == Some(self.id.as_str())
    }
}
