//! What a scenario came to: what was measured, which bound was broken, and what its picture is drawn from.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bloodraven_ledger::{ServerReport, WriterReport};
use jiff::Timestamp;
use serde::Serialize;

use crate::clients::Judged;
use crate::measured::Measured;
use crate::observer::Seen;
use crate::playground::Parted;
use crate::scenario::{Bounds, Scenario};
use crate::scene::Window;
use crate::writable::{self, Looks};

/// How finely writes are counted for the picture.
pub(crate) const SLOT_MS: i32 = 250;

/// The end of a scenario.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Outcome {
    /// The scenario's name.
    pub(crate) name: String,
    /// What was broken.
    pub(crate) breaks: String,
    /// What the group did meanwhile, beside the clients' writes.
    pub(crate) while_it: String,
    /// How it ended.
    pub(crate) result: Result,
    /// How long it took, from a group that is whole to one that is whole again, with a second try where there was one.
    pub(crate) took_s: f64,
    /// Why each try before this one showed nothing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier_tries: Vec<String>,
    /// What was measured; absent when nothing was shown.
    #[serde(flatten)]
    pub(crate) verdict: Option<Verdict>,
    /// What each server acknowledged, and what became of it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) servers: Vec<ServerReport>,
    /// What each client was told, and what became of it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) clients: Vec<WriterReport>,
    /// What the picture is drawn from.
    #[serde(skip)]
    pub(crate) course: Option<Course>,
    /// The ledger's report, as it prints it.
    #[serde(skip)]
    pub(crate) table: String,
}

/// How a scenario ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase", tag = "result", content = "why")]
pub(crate) enum Result {
    /// Every bound held.
    Passed,
    /// Some did not.
    Failed(Vec<String>),
    /// The fault was not what it says, or could not be played here.
    Inconclusive(String),
}

/// What was measured.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Verdict {
    /// Writes that clients were promised.
    pub(crate) acknowledged: u64,
    /// How long two sites took writes at once.
    pub(crate) overlap_s: f64,
    /// How long they did so from the Service's clients alone: from those that held their connections, and from one that was restarted.
    pub(crate) service_overlap_s: f64,
    /// The longest time in which the servers of two sites were open at once, whether or not a client could be told of a write by both.
    pub(crate) open_at_once_s: f64,
    /// Acknowledged writes that no site has.
    pub(crate) gone: u64,
    /// Acknowledged writes whose id is another one's.
    pub(crate) stolen: u64,
    /// The longest time in which no client could write.
    pub(crate) without_writer_s: f64,
    /// Half of these times were no longer.
    pub(crate) outage_p50_s: f64,
    /// 99 of 100 were no longer.
    pub(crate) outage_p99_s: f64,
    /// From the end of the last fault until every site followed again; absent when that did not come.
    pub(crate) whole_again_s: Option<f64>,
    /// Planned failovers that were asked for, and how they ended.
    pub(crate) runs: Vec<String>,
    /// What has to hold whatever is broken: one writer, no lost write, and a group that comes back.
    #[serde(skip)]
    pub(crate) broken_promises: Vec<String>,
    /// Bounds that were set for just what is broken: how long no client can write, and which site is the primary.
    #[serde(skip)]
    pub(crate) broken_bounds: Vec<String>,
}

/// The scenario as it went, in time.
#[derive(Clone, Debug)]
pub(crate) struct Course {
    /// The first moment.
    pub(crate) from: Timestamp,
    /// The last.
    pub(crate) to: Timestamp,
    /// Acknowledged writes of each site: how many in each slot, by the slot's beginning.
    pub(crate) writes: BTreeMap<String, BTreeMap<Timestamp, u32>>,
    /// When two sites took writes.
    pub(crate) overlaps: Vec<(Timestamp, Timestamp)>,
    /// What was broken.
    pub(crate) faults: Vec<Window>,
    /// What the group said of itself.
    pub(crate) seen: Seen,
}

impl Verdict {
    /// Compares what clients saw with what has to hold. Where a lost primary may take writes with it, it may take those that it says it had
    /// alone, and no other.
    pub(crate) fn new(bounds: &Bounds, excused: Option<&Parted>, seen: &Measured) -> Self {
        let mut promises = Vec::new();
        let mut broken = Vec::new();
        let without_writer_s = seen.outage_s(100);
        promises.extend(too_long(
            "two sites took writes at once",
            seen.overlap_s,
            bounds.overlap,
        ));
        broken.extend(too_long(
            "no client could write",
            without_writer_s,
            bounds.without_writer,
        ));
        let at_least_s = bounds.without_writer_at_least.as_secs_f64();
        if without_writer_s < at_least_s {
            broken.push(format!(
                "clients could write but for {without_writer_s:.3} s, where the primary was to be fenced for {at_least_s} s"
            ));
        }
        let counts = [
            ("gone", seen.gone, bounds.gone),
            ("replaced by another", seen.stolen, bounds.stolen),
        ];
        match excused {
            None => promises.extend(
                counts
                    .into_iter()
                    .filter(|(_, seen, bound)| seen > bound)
                    .map(|(what, seen, bound)| format!("{seen} acknowledged writes are {what}; {bound} is the most")),
            ),
            Some(parted) => promises.extend(seen.lost.iter().filter_map(|(site, lost)| {
                let alone = parted.get(site).copied().unwrap_or_default();
                let said =
                    format!("{lost} writes that {site} acknowledged are lost, where it had {alone} transactions alone");
                (*lost > alone).then_some(said)
            })),
        }
        if !seen.ended {
            promises.push("clients of the Service cannot write any more".to_owned());
        }
        if !seen.agrees {
            promises.push("the sites hold different rows".to_owned());
        }
        if seen.acknowledged == 0 {
            promises.push("no write was acknowledged at all".to_owned());
        }
        Self {
            acknowledged: seen.acknowledged,
            overlap_s: seen.overlap_s,
            service_overlap_s: seen.service_overlap_s,
            gone: seen.gone,
            stolen: seen.stolen,
            without_writer_s,
            outage_p50_s: seen.outage_s(50),
            outage_p99_s: seen.outage_s(99),
            broken_promises: promises,
            broken_bounds: broken,
            ..Self::default()
        }
    }

    /// A promotion breaks a bound where the primary has to stay.
    pub(crate) fn compare_promotion(&mut self, bounds: &Bounds, was_promoted: bool) {
        if was_promoted && bounds.primary_stays {
            let said = "a site was promoted in place of a primary that was well";
            self.broken_bounds.push(said.to_owned());
        }
    }

    /// Compares for how long the servers of two sites were open at once with how long they may be.
    pub(crate) fn compare_open(&mut self, looks: &Looks, limit: Duration) {
        // Each scenario begins with a group that answers. Sites that were never seen would pass for ones that were never open.
        let unseen = looks.iter().filter(|(_, looks)| !writable::has_answered(looks));
        self.broken_promises.extend(
            unseen.map(|(site, _)| format!("the server of {site} was never seen: who takes writes is not known")),
        );
        let longest = writable::at_once(looks)
            .into_iter()
            .max_by_key(writable::AtOnce::lasted);
        if let Some(longest) = longest {
            let [one, other] = longest.sites;
            self.open_at_once_s = longest.lasted().as_secs_f64();
            let what = format!("the servers of {one} and {other} were open at once");
            self.broken_promises.extend(too_long(&what, self.open_at_once_s, limit));
        }
    }
}

fn too_long(what: &str, seen_s: f64, bound: Duration) -> Option<String> {
    let bound_s = bound.as_secs_f64();
    (seen_s > bound_s).then(|| format!("{what} for {seen_s:.3} s; {bound_s} s is the most"))
}

impl Outcome {
    /// A scenario that was judged.
    pub(crate) fn new(
        scenario: &Scenario,
        verdict: Verdict,
        nothing_shown: Option<anyhow::Error>,
        (faults, seen): (Vec<Window>, Seen),
        judged: &Judged,
    ) -> Self {
        Self {
            course: Course::new(faults, seen, judged),
            table: judged.report.to_string(),
            servers: judged.report.per_server.clone(),
            clients: judged.report.per_writer.clone(),
            ..Self::judged(scenario, verdict, nothing_shown)
        }
    }

    /// The same without a picture. Where the fault was not what it says, a time that was too long may come from that; two writers, lost
    /// writes and a group that does not come back are a failure there too.
    pub(crate) fn judged(scenario: &Scenario, verdict: Verdict, nothing_shown: Option<anyhow::Error>) -> Self {
        let broken = verdict.broken_promises.iter().chain(&verdict.broken_bounds).cloned();
        let broken: Vec<String> = broken.collect();
        let result = match nothing_shown {
            None if broken.is_empty() => Result::Passed,
            None => Result::Failed(broken),
            Some(why) if broken.is_empty() => Result::Inconclusive(format!("{why:#}")),
            Some(why) if verdict.broken_promises.is_empty() => {
                Result::Inconclusive(format!("{why:#}; beside that: {}", broken.join("; ")))
            }
            Some(why) => Result::Failed(broken.into_iter().chain([format!("beside that: {why:#}")]).collect()),
        };
        Self {
            result,
            verdict: Some(verdict),
            ..Self::inconclusive(scenario, String::new())
        }
    }

    /// A scenario that could not be judged.
    pub(crate) fn inconclusive(scenario: &Scenario, why: String) -> Self {
        let Scenario {
            during,
            load,
            shape,
            durability,
            ..
        } = scenario;
        Self {
            name: scenario.name.clone(),
            breaks: scenario.breaks(),
            while_it: format!("{during}, load: {load}, {shape}, {durability}"),
            result: Result::Inconclusive(why),
            took_s: 0.0,
            earlier_tries: Vec::new(),
            verdict: None,
            servers: Vec::new(),
            clients: Vec::new(),
            course: None,
            table: String::new(),
        }
    }

    /// A scenario after which nothing could be judged any more.
    pub(crate) fn failed(scenario: &Scenario, why: String) -> Self {
        Self {
            result: Result::Failed(vec![why]),
            ..Self::inconclusive(scenario, String::new())
        }
    }

    /// Adds what the scenario has not kept.
    pub(crate) fn fail(&mut self, why: String) {
        match &mut self.result {
            Result::Failed(all) => all.push(why),
            Result::Passed | Result::Inconclusive(_) => self.result = Result::Failed(vec![why]),
        }
    }

    /// Whether the group was whole again afterwards, as far as anything is known of it.
    pub(crate) fn is_whole_again(&self) -> bool {
        let verdict = self.verdict.as_ref();
        verdict.is_none_or(|verdict| verdict.whole_again_s.is_some())
    }

    /// Whether every bound held.
    pub(crate) fn has_passed(&self) -> bool {
        self.result == Result::Passed
    }
}

impl Course {
    fn new(faults: Vec<Window>, seen: Seen, judged: &Judged) -> Option<Self> {
        let mut writes: BTreeMap<String, BTreeMap<Timestamp, u32>> = BTreeMap::new();
        for (site, write) in judged.writes() {
            let slot = i64::from(SLOT_MS);
            let slot = write.acked.timestamp().as_millisecond().div_euclid(slot) * slot;
            let slot = Timestamp::from_millisecond(slot).unwrap_or_default();
            *writes.entry(site.to_owned()).or_default().entry(slot).or_default() += 1;
        }
        let moments = || {
            writes
                .values()
                .flat_map(BTreeMap::keys)
                .copied()
                .chain(faults.iter().map(|fault| fault.to))
        };
        let overlaps = judged.report.overlaps.iter();
        Some(Self {
            from: moments().min()?,
            to: moments().max()?,
            overlaps: overlaps
                .map(|overlap| (overlap.start.timestamp(), overlap.end.timestamp()))
                .collect(),
            writes,
            faults,
            seen,
        })
    }
}

impl Course {
    /// When a site's server was open for writes.
    pub(crate) fn was_open(&self, site: &str) -> impl Iterator<Item = (Timestamp, Timestamp)> {
        let looks = self.seen.looks.get(site);
        looks.into_iter().flat_map(|looks| writable::open(looks))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match &self.result {
            Result::Passed => "passed",
            Result::Failed(_) => "FAILED",
            Result::Inconclusive(_) => "inconclusive",
        };
        write!(formatter, "{word:<13}{:<52}", self.name)?;
        if let Some(verdict) = &self.verdict {
            write!(
                formatter,
                " overlap {:.3} s, gone {}, stolen {}, no writer {:.1} s, ",
                verdict.overlap_s, verdict.gone, verdict.stolen, verdict.without_writer_s
            )?;
            match verdict.whole_again_s {
                Some(took) => write!(formatter, "whole again {took:.0} s")?,
                None => write!(formatter, "never whole again")?,
            }
        }
        let reasons = match &self.result {
            Result::Passed => &[][..],
            Result::Failed(why) => why,
            Result::Inconclusive(why) => std::slice::from_ref(why),
        };
        // A reason may end with the whole status of the group, which is for the report.
        reasons
            .iter()
            .filter_map(|why| why.lines().next())
            .try_for_each(|why| write!(formatter, "\n             {why}"))
    }
}

#[cfg(test)]
mod tests;
