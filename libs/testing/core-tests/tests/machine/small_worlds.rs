//! Runs the choice of an emergency failover in every small world, against an independent statement of its rules.
//!
//! The model has ordered logs instead of GTID sets, so a site follows the history exactly if its log is a prefix.

use std::collections::BTreeSet;

use bloodraven_failover::emergency::{Choice, choose_target};
use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{SurveyAnswer, Surveyed, SurveyedSite};
use bloodraven_types::enums::{Durability, EmergencyPhase};
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::{Group, SiteName, SiteRole};

use crate::kit::emergency::EmergencyFixture;
use crate::kit::{FRA, IAD, PDX, groups, gtids, server, servers, site};

const SITES: [&str; 3] = [IAD, PDX, FRA];
const MAX_PRIMARIES: usize = 3;
/// In addition to one that every site starts with.
const MAX_COMMITS: usize = 3;

/// Each transaction's origin and sequence number, in commit order.
type Log = Vec<(usize, usize)>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    /// The first sites are the candidates.
    candidates: usize,
    logs: [Log; 3],
    /// Each primary with the length of its log at its promotion, oldest first.
    promotions: Vec<(usize, usize)>,
    commits: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Up,
    Down,
    /// A replica loses its relay log.
    Restarted,
    Empty,
}

impl World {
    fn primary(&self) -> usize {
        self.promotions.last().unwrap().0
    }

    fn start(&self) -> usize {
        self.promotions.last().unwrap().1
    }

    fn history(&self) -> &Log {
        &self.logs[self.primary()]
    }

    fn replicas(&self) -> impl Iterator<Item = usize> {
        (0..3).filter(|at| *at != self.primary() && self.history().starts_with(&self.logs[*at]))
    }

    /// The worlds after one more commit, replicated transaction or promotion.
    fn successors(&self) -> Vec<Self> {
        let (primary, mut next) = (self.primary(), Vec::new());
        let mut add = |change: &dyn Fn(&mut Self)| {
            next.push(self.clone());
            change(next.last_mut().unwrap());
        };
        if self.commits < MAX_COMMITS {
            let number = self.history().iter().filter(|(origin, _)| *origin == primary).count() + 1;
            add(&|world| {
                world.logs[primary].push((primary, number));
                world.commits += 1;
            });
        }
        for at in self.replicas() {
            let length = self.logs[at].len();
            add(&|world| world.logs[at].extend(self.history().get(length)));
            if at < self.candidates && self.promotions.len() < MAX_PRIMARIES && length >= self.start() {
                add(&|world| world.promotions.push((at, length)));
            }
        }
        next
    }

    /// The group after the loss of its primary, whose commits since its promotion no probe has seen.
    fn group(&self, durability: Durability) -> Group {
        let mut group = EmergencyFixture::at_phase(EmergencyPhase::Surveying).group;
        group.spec.durability = Some(durability);
        group.spec.sites.truncate(3);
        group.spec.sites[self.candidates - 1].role = SiteRole::PrimaryCandidate;
        let entry = |(at, length): &(usize, usize)| {
            LineageEntry::new(site(SITES[*at]), server(SITES[*at]), text(&self.history()[..*length]))
        };
        group.status.lineage = self.promotions.iter().rev().map(entry).collect();
        if durability == Durability::SemiSync {
            groups::set_in_sync(&mut group, SITES[self.primary()], &SITES);
        }
        let run = group.status.emergency.as_mut().unwrap();
        run.source_site = Some(site(SITES[self.primary()]));
        run.source_server_uuid = Some(server(SITES[self.primary()]));
        group
    }
}

fn text(log: &[(usize, usize)]) -> String {
    let each = log
        .iter()
        .map(|(origin, number)| gtids(SITES[*origin], &number.to_string()));
    each.collect::<Vec<_>>().join(",")
}

/// A world, and what became of each site.
#[derive(Debug)]
struct Case<'a> {
    world: &'a World,
    fates: [Fate; 3],
    is_semi_sync: bool,
}

impl Case<'_> {
    /// A replica has not applied the last transaction that it acknowledged.
    fn executed(&self, at: usize) -> &[(usize, usize)] {
        let log = &self.world.logs[at];
        let has_relay_log =
            self.is_semi_sync && self.world.replicas().any(|replica| replica == at) && log.len() > self.world.start();
        &log[..log.len() - usize::from(has_relay_log)]
    }

    fn log(&self, at: usize) -> Option<&[(usize, usize)]> {
        match self.fates[at] {
            Fate::Up => Some(&self.world.logs[at]),
            Fate::Restarted => Some(self.executed(at)),
            Fate::Empty => Some(&[]),
            Fate::Down => None,
        }
    }

    /// The length of the site's log, if the site responds and follows the history.
    fn prefix(&self, at: usize) -> Option<usize> {
        self.log(at)
            .filter(|log| self.world.history().starts_with(log))
            .map(<[_]>::len)
    }

    fn longest_prefix(&self) -> usize {
        (0..3).filter_map(|at| self.prefix(at)).max().unwrap_or_default()
    }

    fn has_kept_volume(&self, at: usize) -> bool {
        matches!(self.fates[at], Fate::Up | Fate::Restarted)
    }

    fn can_commit(&self, target: usize) -> bool {
        !self.is_semi_sync || (0..3).any(|at| at != target && self.prefix(at).is_some())
    }

    fn survey(&self, group: &Group, at: usize) -> SurveyedSite {
        let mut surveyed = servers::unreachable_site(SITES[at]);
        surveyed.role = group.spec.sites[at].role;
        if let Some(log) = self.log(at) {
            surveyed.answer = SurveyAnswer::Answered {
                server_uuid: server(if log.is_empty() { &"new"[at..] } else { SITES[at] }),
                writable: false,
                executed: text(&log[..self.executed(at).len().min(log.len())]),
                received: text(log),
                applier_error: None,
                heard_source: self.fates[at] != Fate::Restarted || at == self.world.primary(),
            };
        }
        surveyed
    }

    /// The promoted site and its log. Replication appends every transaction of the donor that the site lacks.
    fn outcome(&self, choice: &Choice) -> Option<(usize, Log)> {
        let Choice::Promote { site, from, goal, .. } = choice else {
            return None;
        };
        let index = |name: &SiteName| SITES.iter().position(|site| *site == name.as_str()).unwrap();
        let own = self.log(index(site)).unwrap();
        let fetched = from.iter().flat_map(|donor| self.log(index(donor)).unwrap());
        let log: Log = own
            .iter()
            .chain(fetched.filter(|fetched| !own.contains(fetched)))
            .copied()
            .collect();
        assert_eq!(*goal, text(&log).parse::<GtidSet>().unwrap(), "{self:?}");
        assert!(
            self.world.logs.iter().any(|real| real.starts_with(&log)),
            "two histories were merged: {self:?}"
        );
        Some((index(site), log))
    }

    fn check_promotion(&self, target: usize, log: &Log) {
        let world = self.world;
        assert!(
            target < world.candidates && self.has_kept_volume(target),
            "not a candidate: {self:?}"
        );
        assert!(world.history().starts_with(log), "a diverged site: {self:?}");
        assert_eq!(log.len(), self.longest_prefix(), "an avoidable loss: {self:?}");
        assert!(
            target == world.primary() || self.can_commit(target),
            "no acknowledger: {self:?}"
        );
        let acknowledged = world.replicas().map(|at| world.logs[at].len()).max();
        assert!(
            !self.is_semi_sync || Some(log.len()) >= acknowledged,
            "an acknowledged write was lost: {self:?}"
        );
    }

    fn check_wait(&self, detail: &str, choose: impl Fn(usize) -> Choice) {
        let world = self.world;
        assert!(
            !self.has_kept_volume(world.primary()),
            "the primary is back: {self:?} {detail}"
        );
        let is_known = !self.is_semi_sync || (0..3).all(|at| at == world.primary() || self.fates[at] == Fate::Up);
        let is_ready = |at| self.has_kept_volume(at) && self.prefix(at).is_some() && self.can_commit(at);
        let is_needless = is_known && self.longest_prefix() >= world.start() && (0..world.candidates).any(is_ready);
        assert!(!is_needless, "a needless wait: {self:?} {detail}");

        let kept = |(_, log): (usize, Log)| log.iter().filter(|kept| world.history().contains(kept)).count();
        let kept: Vec<_> = (0..world.candidates)
            .map(|at| self.outcome(&choose(at)).map(kept))
            .collect();
        if let Some(advised) = SITES
            .iter()
            .position(|name| detail.contains(&format!("choose orders {name}")))
        {
            let best = kept.iter().flatten().copied().chain([self.longest_prefix()]).max();
            assert_eq!(kept[advised], best, "unsafe advice: {self:?} {detail}");
        }
    }
}

fn check_every_world(durability: Durability) {
    let first = |candidates| World {
        candidates,
        logs: std::array::from_fn(|_| vec![(0, 1)]),
        promotions: vec![(0, 1)],
        commits: 0,
    };
    let (mut worlds, mut queue) = (BTreeSet::new(), vec![first(2), first(3)]);
    while let Some(world) = queue.pop() {
        if worlds.insert(world.clone()) {
            queue.extend(world.successors());
        }
    }
    let (mut promotions, mut waits) = (0, 0);
    for world in &worlds {
        let group = world.group(durability);
        for number in 0..64 {
            let fates =
                [1, 4, 16].map(|digit| [Fate::Up, Fate::Down, Fate::Restarted, Fate::Empty][number / digit % 4]);
            let case = Case {
                world,
                fates,
                is_semi_sync: durability == Durability::SemiSync,
            };
            let surveyed = Surveyed {
                sites: (0..3).map(|at| case.survey(&group, at)).collect(),
            };
            let choose = |named: Option<SiteName>| choose_target(&group, &surveyed, true, named.as_ref()).choice;
            let choice = choose(None);
            if let Some((target, log)) = case.outcome(&choice) {
                promotions += 1;
                case.check_promotion(target, &log);
            } else if let Choice::Wait(waiting) = choice {
                waits += 1;
                case.check_wait(&waiting.detail, |at| choose(Some(site(SITES[at]))));
            }
        }
    }
    assert!(
        promotions > 10_000 && waits > 10_000,
        "{promotions} promotions, {waits} waits"
    );
}

/// Under `Async`, no choice leaves the history, loses a transaction that it could keep, or waits without need.
#[test]
fn every_asynchronous_world_keeps_one_history() {
    check_every_world(Durability::Async);
}

/// Under `SemiSync` the same holds, no acknowledged write is lost, and the new primary can commit.
#[test]
fn every_semi_synchronous_world_keeps_its_acknowledged_writes() {
    check_every_world(Durability::SemiSync);
}
