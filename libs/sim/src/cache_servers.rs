//! The cache servers of a world: who follows whom, what each has, and what clients were told.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_controllers::dragonfly_promoter::CacheGate;
use bloodraven_ports::CacheLabels;
use bloodraven_types::{Group, SiteName};

/// Whether a cache server answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheAnswers {
    /// It does.
    Yes,
    /// It is frozen or cut off: it may serve others.
    No,
    /// Its process is gone.
    Gone,
}

/// What becomes of a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverFault {
    /// It takes so long, and is answered.
    Slow(Duration),
    /// It succeeds and its answer is lost.
    Unheard,
    /// It succeeds and its answer comes so much later.
    Late(Duration),
    /// Nothing is done and nothing is answered.
    Never,
    /// It is refused.
    Refused,
    /// Nothing is answered, and the master obeys so much later, when the replica has given it up: then no cache leads.
    ObeyedLate(Duration),
}

/// A cache server.
#[derive(Clone, Debug)]
pub struct SimCacheServer {
    /// The site whose cache it follows; it leads when there is none.
    pub follows: Option<SiteName>,
    /// Its history.
    pub history: u64,
    /// How many writes it has.
    pub offset: u64,
    /// Whether it answers.
    pub answers: CacheAnswers,
    /// When its process started, by the world's time. Absent for one that ran before the world began.
    pub started: Option<Duration>,
}

/// All caches, what was asked of them, and what must never have been.
#[derive(Debug, Default)]
pub struct Caches {
    /// The servers by site.
    pub servers: BTreeMap<SiteName, SimCacheServer>,
    /// What becomes of the next takeovers.
    pub takeover: Option<TakeoverFault>,
    /// The labels of each site's pods.
    pub labels: BTreeMap<SiteName, CacheLabels>,
    /// How many takeovers each run asked for; outside runs under the intent's time.
    pub asked: BTreeMap<String, u32>,
    /// How many writes clients were told of.
    pub acknowledged: u64,
    /// Whether the latest takeover moved everything that clients were told of.
    pub moved_all: Option<bool>,
    /// The gate of the latest dragonfly promoter. Inquiries are answered behind it, and not at all without one.
    pub promoter: Option<CacheGate>,
    pub(crate) violations: Vec<String>,
    pub(crate) histories: u64,
}

impl Caches {
    /// Whether the Service leads to the cache of that site alone, and that takes writes. Pods of a site that was taken out of the
    /// spec are left to the administrator who did that.
    pub(crate) fn is_served_by(&self, group: &Group, site: &SiteName) -> bool {
        let labels = self.labels.iter().filter(|(site, _)| group.site(site).is_some());
        let served: Vec<_> = labels.filter(|(_, labels)| labels.traffic).collect();
        let leads = self.servers.get(site).is_some_and(|server| server.follows.is_none());
        matches!(served.as_slice(), [(served, _)] if *served == site) && leads
    }

    /// Whether the source still is the server that the target follows.
    pub(crate) fn is_linked(&self, source: &SiteName, target: &SiteName) -> bool {
        let (source, target) = (self.servers.get(source), self.servers.get(target));
        let (Some(source), Some(target)) = (source, target) else {
            return false;
        };
        source.answers == CacheAnswers::Yes && target.answers == CacheAnswers::Yes && source.history == target.history
    }

    pub(crate) fn violate(&mut self, what: impl Into<String>) {
        self.violations.push(what.into());
    }

    pub(crate) fn write(&mut self) {
        let leading = self
            .servers
            .iter()
            .find(|(site, server)| {
                // Clients go where the Service leads; before there is any label, to the cache that leads.
                let led = self.labels.is_empty() || self.labels.get(*site).is_some_and(|labels| labels.traffic);
                led && server.follows.is_none() && server.answers == CacheAnswers::Yes
            })
            .map(|(site, _)| site.clone());
        let Some(leading) = leading else { return };
        self.acknowledged += 1;
        for (site, server) in &mut self.servers {
            let receives = server.follows.as_ref() == Some(&leading) && server.answers == CacheAnswers::Yes;
            if *site == leading || receives {
                server.offset += 1;
            }
        }
    }

    /// The replica leads with what it has, under a history of its own.
    pub(crate) fn promote(&mut self, site: &SiteName) {
        self.histories += 1;
        let history = self.histories;
        if let Some(server) = self.servers.get_mut(site) {
            server.follows = None;
            server.history = history;
        }
    }

    /// The old master's process ends, the replica leads with everything.
    pub(crate) fn take_over(&mut self, source: &SiteName, target: &SiteName) {
        let offset = self.servers.get(source).map(|server| server.offset);
        self.moved_all = Some(offset == Some(self.acknowledged));
        if let Some(server) = self.servers.get_mut(source) {
            server.answers = CacheAnswers::Gone;
        }
        if let (Some(server), Some(offset)) = (self.servers.get_mut(target), offset) {
            server.offset = offset;
        }
        self.promote(target);
    }
}

impl Caches {
    /// Whether every cache answers and none of them is a master.
    pub(crate) fn no_cache_leads(&self) -> bool {
        let mut servers = self.servers.values();
        servers.all(|server| server.answers == CacheAnswers::Yes && server.follows.is_some())
    }

    /// A process is started again with nothing, as the replica that its configuration makes it: of the cache that led at `first`.
    pub(crate) fn come_back_as_configured(&mut self, site: &str, first: &str, now: Duration) {
        self.histories += 1;
        let history = self.histories;
        if let Some(server) = self.servers.get_mut(&SiteName::new(site)) {
            server.follows = (site != first).then(|| SiteName::new(first));
            server.history = history;
            server.offset = 0;
            server.started = Some(now);
            server.answers = CacheAnswers::Yes;
        }
    }

    /// What must never be and was.
    pub(crate) fn violations(&self) -> Vec<String> {
        self.violations.clone()
    }

    pub(crate) fn answer(&mut self, site: &str, answers: CacheAnswers) {
        if let Some(server) = self.servers.get_mut(&SiteName::new(site)) {
            server.answers = answers;
        }
    }

    /// A process that is started again is a master with another history: with nothing, or with that many thirds of what it had.
    pub(crate) fn come_back(&mut self, site: &str, keeps: u64, now: Duration) {
        self.histories += 1;
        let history = self.histories;
        let Some(server) = self.servers.get_mut(&SiteName::new(site)) else {
            return;
        };
        if server.answers == CacheAnswers::Gone {
            server.follows = None;
            server.history = history;
            server.offset = server.offset * keeps / 3;
            server.started = Some(now);
        }
        server.answers = CacheAnswers::Yes;
    }
}
