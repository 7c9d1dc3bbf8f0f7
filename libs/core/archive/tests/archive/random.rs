//! Random histories, in which each plan is compared with the list that the group has.

use bloodraven_archive::{Cause, Entry, Plan, PlanError, Point, Promotion};

use crate::world::{Database, IAD, World, at, promotion, uuid};

const SEEDS: u64 = 40;
const STEPS: usize = 60;

/// Every plan gives a prefix of the group's history or is refused, every point in the window is restorable, and
/// retention keeps both true. `BLOODRAVEN_SEED` sets the first seed.
#[test]
fn plans_match_the_model() {
    let first = std::env::var("BLOODRAVEN_SEED").map_or(0, |text| text.parse().unwrap());
    let mut compared = 0;
    for seed in first..first + SEEDS {
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.step();
            run.check_window();
            run.check_random_plan();
        }
        compared += run.compared;
    }
    assert!(compared > 20 * SEEDS, "only {compared} plans were compared");
}

struct Run {
    world: World,
    random: u64,
    trace: Vec<String>,
    compared: u64,
    server: u64,
    /// The number of transactions that every site has.
    replicated: usize,
    /// The previous primary, if it can return with its tail.
    lost: Option<(u64, Database)>,
    promotions: Vec<Promotion>,
    /// Whether the archiver's source still has a prefix of the history.
    is_connected: bool,
    /// The entry before the running backup, and its copy once that is made.
    backup: Option<(Entry, Option<Database>)>,
    /// The last entry and the final data of each earlier timeline.
    timelines: Vec<(Entry, Database)>,
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.trace.join("\n"));
        }
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        Self {
            world: World::new(),
            random: seed,
            trace: vec![format!("seed {seed}")],
            compared: 0,
            server: IAD,
            replicated: 1,
            lost: None,
            promotions: Vec::new(),
            is_connected: true,
            backup: None,
            timelines: Vec::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn step(&mut self) {
        type Action = (usize, &'static str, fn(&mut Run, usize));
        const ACTIONS: [Action; 12] = [
            (24, "write", |run, count| _ = run.world.write(count + 1)),
            (12, "archive", |run, _| _ = run.follow().archive()),
            (8, "archive some", |run, count| _ = run.follow().stream(count)),
            (5, "stream without the status", Run::stream_without_status),
            (14, "fail over", Run::fail_over),
            (3, "old primary returns", Run::promote_lost_primary),
            (2, "purge", |run, _| _ = run.follow().skip(Cause::Gap)),
            (1, "lose commits in a crash", Run::crash),
            (20, "back up", Run::advance_backup),
            (3, "verify", |run, _| run.world.verify()),
            (4, "restore", Run::restore),
            (4, "prune", Run::prune),
        ];
        let mut weighted = ACTIONS.iter().flat_map(|action| std::iter::repeat_n(action, action.0));
        let ((_, name, action), count) = (weighted.nth(self.below(100)).unwrap(), self.below(3));
        action(self, count);
        let (time, head) = (self.world.now().as_second(), &self.world.head);
        self.trace.push(format!(
            "{time}: {name} ({count}); server {} has {:?}; entry {} after {:?}",
            self.server,
            self.world.primary.values(),
            head.number,
            head.section.cause
        ));
    }

    fn follow(&mut self) -> &mut World {
        self.is_connected = true;
        self.world.follow()
    }

    fn stream_without_status(&mut self, _: usize) {
        if self.is_connected {
            self.world.stream(usize::MAX);
        }
    }

    fn replica(&self, lag: usize) -> Database {
        let primary = &self.world.primary;
        primary.behind_by(lag.min(primary.transactions.len() - self.replicated))
    }

    fn fail_over(&mut self, lost: usize) {
        let (target, data) = ((self.server + self.below(2) as u64) % 3 + 1, self.replica(lost));
        // Nothing could tell the tail from new transactions with the same GTIDs.
        let tail = self.world.primary.executed().subtract(&data.executed());
        let can_return = tail.uuids().all(|origin| origin.to_string() != uuid(target));
        self.lost = can_return.then(|| (self.server, self.world.primary.clone()));
        self.promote(target, data);
    }

    fn promote_lost_primary(&mut self, _: usize) {
        if let Some((server, data)) = self.lost.take() {
            self.promote(server, data);
        }
    }

    fn promote(&mut self, server: u64, data: Database) {
        // The lineage cannot show that an identical promotion has happened twice. The archiver detects that case by
        // comparing commit times with the server, which this model leaves out.
        self.promotions.push(self.world.lineage[0].clone());
        if self.promotions.contains(&promotion(server, data.executed())) {
            self.follow();
        }
        self.is_connected &= data.transactions == self.world.primary.transactions;
        self.server = server;
        self.world.promote(server, data);
    }

    fn crash(&mut self, lost: usize) {
        let data = self.replica(lost);
        if data.executed().contains(&self.world.lineage[0].gtid_set) {
            self.follow().primary = data;
            self.world.write(2).skip(Cause::Break);
            self.lost = None;
        }
    }

    /// Applies the worker's conditions for a backup to count.
    fn advance_backup(&mut self, lag: usize) {
        match self.backup.take() {
            None => self.backup = Some((self.follow().head.clone(), None)),
            Some((before, None)) => {
                // The donor has caught up since the previous backup.
                let previous = &self.world.backups.last().unwrap().gtid_set;
                let lag = if self.replica(lag).executed().contains(previous) {
                    lag
                } else {
                    0
                };
                self.backup = Some((before, Some(self.replica(lag))));
            }
            Some((before, Some(copy))) => {
                let world = self.follow();
                let section = &world.head.section;
                let is_next_primary = section.cause == Cause::Promotion
                    && section.intermediate.is_empty()
                    && section.primary.server_uuid != before.section.primary.server_uuid
                    && world
                        .entries
                        .get(&section.parent.unwrap())
                        .is_some_and(|parent| parent.section == before.section);
                if (*section == before.section || is_next_primary)
                    && copy.executed().contains(&before.end)
                    && world.primary.executed().contains(&copy.executed())
                {
                    world.commit_backup(before.number, copy);
                }
            }
        }
    }

    fn restore(&mut self, _: usize) {
        self.follow();
        if let Some(plan) = self.check_random_plan() {
            self.timelines
                .push((self.world.head.successor(), self.world.primary.clone()));
            self.replicated = self.world.install(&plan).primary.transactions.len();
            (self.server, self.lost) = (IAD, None);
        }
    }

    fn prune(&mut self, _: usize) {
        let cutoff = at(self.world.now().as_second() - self.below(40) as i64);
        let before = self.world.clone();
        let expired = self.world.prune(cutoff);
        let retained = |world: &World| {
            world
                .window()
                .map(|window| (window.from.max(cutoff), window.to.max(cutoff), window.is_open))
        };
        assert_eq!(retained(&self.world), retained(&before));
        let verified = before
            .backups
            .iter()
            .rfind(|backup| before.verifications.contains_key(&backup.id));
        if let Some(verified) = verified {
            let plan = |world: &World| world.plan_from(&world.head, std::slice::from_ref(verified), Point::Latest);
            assert!(!expired.contains(&verified.id));
            assert_eq!(plan(&self.world), plan(&before));
        }
    }

    fn check_window(&mut self) {
        let Some(window) = self.world.window() else { return };
        assert_eq!(self.world.plan(Point::Latest).is_ok(), window.is_open);
        let (from, to) = (window.from.as_second(), window.to.as_second());
        if from < to {
            for time in [from, from + self.below((to - from) as usize) as i64, to] {
                let point = Point::Time(at(time));
                let plan = self.world.plan(point.clone());
                let plan = plan.unwrap_or_else(|error| panic!("{time} is in {from}..={to}: {error}"));
                let index = self.timelines.iter().map(|(head, _)| head).chain([&self.world.head]);
                let index = index
                    .filter(|head| head.section.timeline.start_time <= at(time))
                    .count()
                    - 1;
                self.compare(index, &point, &plan);
            }
        }
    }

    fn timeline(&self, index: usize) -> (&Entry, &Database) {
        self.timelines
            .get(index)
            .map_or((&self.world.head, &self.world.primary), |(head, data)| (head, data))
    }

    fn check_random_plan(&mut self) -> Option<Plan> {
        let (index, choice) = (self.below(2 * self.timelines.len() + 1), self.below(1 << 20));
        let (kind, now, mut backups) = (self.below(8), self.world.now().as_second(), self.world.backups.clone());
        if self.below(3) == 0 {
            backups = vec![backups[self.below(backups.len())].clone()];
        }
        let (head, data) = self.timeline(index);
        let point = match kind {
            0 => Point::Backup,
            1 | 2 => Point::Latest,
            3 | 4 => Point::Before(data.transactions[choice % data.transactions.len()].commit.gtid.clone()),
            _ => Point::Time(at(choice as i64 % now)),
        };
        let plan = self.world.plan_from(head, &backups, point.clone());
        assert!(!matches!(plan, Err(PlanError::Inconsistent(_))), "{point:?}: {plan:?}");
        plan.ok().inspect(|plan| self.compare(index, &point, plan))
    }

    /// If the archive cannot know what the group has kept, the result only has to be a state that once existed.
    fn compare(&mut self, index: usize, point: &Point, plan: &Plan) {
        let (restored, (head, data)) = (self.world.carry_out(plan), self.timeline(index));
        let is_outdated = index >= self.timelines.len() && head.section.primary != self.world.lineage[0];
        if is_outdated || *point == Point::Backup || plan.warnings.iter().any(|warning| warning.contains("lost track"))
        {
            return;
        }
        let stored = head.end.union(&plan.backup.gtid_set);
        let expected = data.transactions.iter().take_while(|one| match point {
            Point::Time(time) => one.commit.time <= *time,
            Point::Before(gtid) => one.commit.gtid != *gtid,
            Point::Latest | Point::Backup => stored.contains(&one.commit.gtid),
        });
        assert_eq!(
            restored.values(),
            Vec::from_iter(expected.map(|one| one.value)),
            "{point:?} up to entry {} from backup {}",
            head.number,
            plan.backup.id
        );
        self.compared += 1;
    }
}
