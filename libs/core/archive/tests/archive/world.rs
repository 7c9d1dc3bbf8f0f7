//! A group whose data is a list of values, with an archiver and a bucket in memory.

use std::collections::BTreeMap;

use bloodraven_archive::{
    Cause, Commit, Entry, Manifest, Outline, Owner, Plan, PlanError, Planner, Point, Promotion, Restored, Segment,
    Verification, Window, expired_backups,
};
use bloodraven_gtid::{GtidSet, parse_uuid};
use jiff::Timestamp;

pub(crate) const IAD: u64 = 1;
pub(crate) const PDX: u64 = 2;
pub(crate) const FRA: u64 = 3;
const LINEAGE_LENGTH: usize = 5;

/// Appends a value to the list. Values are unique, unlike GTIDs.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Transaction {
    pub(crate) commit: Commit,
    pub(crate) value: u64,
    /// The value that the transaction has read.
    previous: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Database {
    pub(crate) transactions: Vec<Transaction>,
    markers: GtidSet,
}

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) primary: Database,
    pub(crate) lineage: Vec<Promotion>,
    pub(crate) head: Entry,
    pub(crate) entries: BTreeMap<u64, Entry>,
    pub(crate) backups: Vec<Manifest>,
    pub(crate) verifications: BTreeMap<String, Verification>,
    blobs: BTreeMap<String, Database>,
    seconds: i64,
    last_value: u64,
}

pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

pub(crate) fn uuid(server: u64) -> String {
    format!("00000000-0000-0000-0000-{server:012}")
}

pub(crate) fn gtid(server: u64, number: u64) -> GtidSet {
    format!("{}:{number}", uuid(server)).parse().unwrap()
}

pub(crate) fn promotion(server: u64, gtid_set: GtidSet) -> Promotion {
    Promotion {
        site: format!("site-{server}"),
        server_uuid: uuid(server),
        gtid_set,
    }
}

impl Database {
    pub(crate) fn executed(&self) -> GtidSet {
        self.transactions
            .iter()
            .fold(self.markers.clone(), |all, one| all.union(&one.commit.gtid))
    }

    pub(crate) fn values(&self) -> Vec<u64> {
        self.transactions.iter().map(|one| one.value).collect()
    }

    /// A replica that lacks the last `count` transactions.
    pub(crate) fn behind_by(&self, count: usize) -> Self {
        let mut replica = self.clone();
        replica.transactions.truncate(self.transactions.len() - count);
        replica
    }
}

impl World {
    /// IAD is the primary, and has written the value 1, which is archived and in a backup.
    pub(crate) fn new() -> Self {
        let owner = Owner {
            group: "shop/orders".to_owned(),
            uid: "uid-1".to_owned(),
        };
        let first = Entry::first(owner, promotion(IAD, GtidSet::new()), GtidSet::new(), at(0));
        let mut world = Self {
            primary: Database::default(),
            lineage: vec![first.section.primary.clone()],
            entries: [(1, first.clone())].into(),
            head: first,
            backups: Vec::new(),
            verifications: BTreeMap::new(),
            blobs: BTreeMap::new(),
            seconds: 0,
            last_value: 0,
        };
        world.write(1).archive().back_up();
        world
    }

    /// A time that is later than everything so far.
    pub(crate) fn now(&mut self) -> Timestamp {
        self.seconds += 1;
        at(self.seconds)
    }

    /// Commits the next values, with the primary's lowest free GTIDs.
    pub(crate) fn write(&mut self, count: usize) -> &mut Self {
        let server = parse_uuid(&self.lineage[0].server_uuid).unwrap();
        for number in (self.primary.executed().only_from(server).count() + 1..).take(count) {
            let commit = Commit {
                gtid: format!("{server}:{number}").parse().unwrap(),
                time: self.now(),
            };
            let previous = self.primary.transactions.last().map(|last| last.value);
            self.last_value += 1;
            self.primary.transactions.push(Transaction {
                commit,
                value: self.last_value,
                previous,
            });
        }
        self
    }

    /// Promotes a replica that lacks the last `lost` transactions.
    pub(crate) fn fail_over(&mut self, server: u64, lost: usize) -> &mut Self {
        self.promote(server, self.primary.behind_by(lost))
    }

    /// Changes the lineage as the status writer does.
    pub(crate) fn promote(&mut self, server: u64, data: Database) -> &mut Self {
        let new = promotion(server, data.executed());
        self.lineage
            .retain(|earlier| *earlier != new && new.gtid_set.contains(&earlier.gtid_set));
        self.lineage.insert(0, new);
        self.lineage.truncate(LINEAGE_LENGTH);
        self.primary = data;
        self
    }

    /// Records the promotions, and archives all transactions.
    pub(crate) fn archive(&mut self) -> &mut Self {
        self.follow().stream(usize::MAX)
    }

    pub(crate) fn follow(&mut self) -> &mut Self {
        if let Some(first) = self.head.successor().follow(&self.lineage).unwrap() {
            self.begin_section(first);
        }
        self
    }

    /// Archives up to `limit` transactions from the last primary that the archiver knows of.
    pub(crate) fn stream(&mut self, limit: usize) -> &mut Self {
        let mut file = Database::default();
        let missing = self
            .primary
            .transactions
            .iter()
            .filter(|one| !self.head.end.contains(&one.commit.gtid));
        file.transactions.extend(missing.take(limit).cloned());
        if let Some(last) = file.transactions.last().map(|last| last.commit.clone()) {
            let mut segment = Segment {
                gtids: file.executed(),
                latest_time: last.time,
                ..Segment::default()
            };
            segment.data.name = format!("segment-{}", self.head.number + 1);
            self.blobs.insert(segment.data.name.clone(), file);
            self.head = self.head.with_segment(segment, last);
        }
        let is_writable = self.head.section.primary.server_uuid == self.lineage[0].server_uuid;
        if is_writable && self.head.end.contains(&self.primary.executed()) {
            self.head.complete_to = Some(self.now());
        }
        self.entries
            .entry(self.head.number)
            .or_insert_with(|| self.head.clone());
        self
    }

    /// Continues the archive after the primary's present transactions.
    pub(crate) fn skip(&mut self, cause: Cause) -> &mut Self {
        self.follow();
        self.begin_section(self.head.successor().begin_section(cause, self.primary.executed()))
    }

    pub(crate) fn back_up(&mut self) -> String {
        self.follow();
        self.commit_backup(self.head.number, self.primary.clone())
    }

    pub(crate) fn commit_backup(&mut self, entry_before: u64, copy: Database) -> String {
        let time = self.now();
        self.backups.push(Manifest {
            id: time.to_string(),
            time,
            gtid_set: copy.executed(),
            entry_before,
            entry_after: self.head.number,
            ..Manifest::default()
        });
        self.blobs.insert(time.to_string(), copy);
        time.to_string()
    }

    pub(crate) fn verify(&mut self) {
        if let Ok(plan) = self.plan(Point::Latest) {
            let verification = Verification {
                time: self.now(),
                gtid_set: plan.expected,
            };
            self.verifications.insert(plan.backup.id, verification);
        }
    }

    /// Returns the IDs of the deleted backups.
    pub(crate) fn prune(&mut self, cutoff: Timestamp) -> Vec<String> {
        let expired = expired_backups(&self.outline(&self.head), &self.backups, &self.verifications, cutoff);
        let expired: Vec<String> = expired.into_iter().map(|backup| backup.id.clone()).collect();
        self.backups.retain(|backup| !expired.contains(&backup.id));
        let first = self.backups.iter().map(|backup| backup.entry_before).min().unwrap();
        self.entries.retain(|number, _| *number >= first);
        expired
    }

    /// Replaces the group's data, and begins a timeline in which IAD is the primary.
    pub(crate) fn install(&mut self, plan: &Plan) -> &mut Self {
        let (mut data, marker) = (self.carry_out(plan), gtid(100 + self.head.number, 1));
        data.markers = data.markers.union(&marker);
        self.follow().promote(IAD, data);
        let restored = Restored {
            owner: self.head.section.timeline.owner.clone(),
            primary: self.lineage[0].clone(),
            marker,
            parent: Some(plan.final_entry),
            time: self.now(),
        };
        self.begin_section(Entry::after_restore(Some(&self.head.successor()), restored))
    }

    pub(crate) fn restore(&mut self, point: Point) -> &mut Self {
        self.install(&self.plan(point).unwrap())
    }

    pub(crate) fn outline(&self, head: &Entry) -> Outline {
        let chain = std::iter::successors(Some(head), |entry| self.entries.get(&entry.section.parent?));
        Outline::new(head.clone(), chain.skip(1).cloned().collect())
    }

    pub(crate) fn window(&self) -> Option<Window> {
        self.outline(&self.head).window(&self.backups)
    }

    pub(crate) fn needs_backup(&self) -> bool {
        self.outline(&self.head).needs_backup(&self.backups)
    }

    /// Plans on the timeline that was current at the point's time, or else on the latest.
    pub(crate) fn plan(&self, point: Point) -> Result<Plan, PlanError> {
        let mut head = &self.head;
        while matches!(point, Point::Time(time) if time < head.section.timeline.start_time) {
            let earlier = self.entries.get(&(head.section.timeline.first_entry - 1));
            head = earlier.ok_or_else(|| PlanError::NoBackup("the timeline has expired".to_owned()))?;
        }
        self.plan_from(head, &self.backups, point)
    }

    pub(crate) fn plan_from(&self, head: &Entry, backups: &[Manifest], point: Point) -> Result<Plan, PlanError> {
        let outline = self.outline(head);
        let mut planner = Planner::new(&outline, backups, point)?;
        for number in planner.entries() {
            if planner.is_reached() {
                break;
            }
            let entry = &self.entries[&number];
            let scanned = planner.segment_to_scan(entry).into_iter();
            let scanned = scanned.flat_map(|segment| &self.blobs[&segment.data.name].transactions);
            planner.add(entry, &Vec::from_iter(scanned.map(|one| one.commit.clone())))?;
        }
        planner.finish()
    }

    /// Panics if a transaction is applied to other data than it has read, or the result has another GTID set.
    pub(crate) fn carry_out(&self, plan: &Plan) -> Database {
        let mut data = self.blobs[&plan.backup.id].clone();
        for replay in &plan.replays {
            for one in &self.blobs[&replay.data.name].transactions {
                if replay.gtids.contains(&one.commit.gtid) {
                    assert_eq!(one.previous, data.transactions.last().map(|last| last.value));
                    data.transactions.push(one.clone());
                }
            }
        }
        data.markers = data.markers.union(&plan.markers);
        assert_eq!(data.executed(), plan.expected);
        data
    }

    pub(crate) fn values_at(&self, point: Point) -> Vec<u64> {
        self.carry_out(&self.plan(point).unwrap()).values()
    }

    fn begin_section(&mut self, first: Entry) -> &mut Self {
        self.entries
            .extend([self.head.successor(), first.clone()].map(|entry| (entry.number, entry)));
        self.head = first;
        self
    }
}
