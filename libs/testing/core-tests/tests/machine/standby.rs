//! The decisions about a group that follows an outside source.

use std::assert_matches;

use bloodraven_group::standby::Mark;
use bloodraven_group::view::ServerView;
use bloodraven_group::{primary, standby, succession};
use bloodraven_reconcile::replica::{Action, Change, Desired, Evidence, Follow, Mandate, Plan, Then};
use bloodraven_reconcile::standby::cutover::{self, Verdict, judge};
use bloodraven_reconcile::standby::handover::{Handover, Options, Step};
use bloodraven_reconcile::standby::{Finding, SourceView, compare, head, record};
use bloodraven_types::annotation::{CUTOVER, STANDBY};
use bloodraven_types::observation::{SemiSync, SemiSyncSource};
use bloodraven_types::relay_log::{RelayLogFile, RelayLogFiles};
use bloodraven_types::source::accounts::SourceAccounts;
use bloodraven_types::source::{
    ComparedSource, Cutover, CutoverRequest, CutoverState, SourceObservation, SourceSpec, SourceState, WritesStopped,
};
use bloodraven_types::{Group, Outcome, Phase, Reason, ServerUuid, SiteState};

use crate::kit::groups::{orders, status_of};
use crate::kit::{FRA, IAD, PDX, World, at, facts, servers, site};

const OUTSIDE: &str = "99999999-0000-4000-8000-000000000001";

fn add_source(group: &mut Group) {
    group.spec.source = Some(SourceSpec::new("legacy".to_owned(), 3306, "source".to_owned()));
}

fn standby() -> Group {
    let mut group = orders();
    add_source(&mut group);
    record::begin(&mut group, &site(IAD), at(0));
    group
}

/// A site with the source's first `count` transactions.
fn view(name: &str, count: u32) -> ServerView {
    let mut server = servers::detached(name);
    server.gtid_executed = format!("{OUTSIDE}:1-{count}");
    server.try_into().unwrap()
}

/// A read-only source with ten transactions.
fn source(change: impl FnOnce(&mut SourceObservation)) -> SourceView {
    let mut source = SourceObservation::new(OUTSIDE.parse::<ServerUuid>().unwrap(), "8.0.33".to_owned());
    (source.read_only, source.gtid_executed) = (true, format!("{OUTSIDE}:1-10"));
    source.accounts = Some(SourceAccounts::default());
    change(&mut source);
    source.try_into().unwrap()
}

/// Files from number 4 on, each with the number of the source's transactions before it. The limit is file 5.
fn relay_log(files: &[u32]) -> RelayLogFiles {
    let mut log = RelayLogFiles::default();
    (log.base_name, log.limit) = ("relay".to_owned(), Some(5));
    for (number, before) in (4..).zip(files) {
        log.files
            .push(RelayLogFile::new(number, format!("{OUTSIDE}:1-{before}")));
    }
    log
}

/// Only a cutover of its generation ends a standby, and neither a removed source nor an invalid annotation does.
#[test]
fn only_a_cutover_ends_a_standby() {
    for (generation, annotation, expected) in [
        (None, None, None),
        (Some(1), None, Some(1)),
        (None, Some("following:2"), Some(2)),
        (Some(1), Some("following:2"), Some(2)),
        (None, Some("nonsense"), Some(0)),
        (Some(2), Some("cut-over:2"), None),
        (Some(1), Some("cut-over:2"), None),
        (Some(3), Some("cut-over:2"), Some(3)),
    ] {
        let mut group = orders();
        group.spec.source = generation.map(|generation| {
            let mut source = standby().spec.source.unwrap();
            source.generation = generation;
            source
        });
        group
            .annotations
            .extend(annotation.map(|value| (STANDBY.to_owned(), value.to_owned())));
        assert_eq!(standby::generation(&group), expected, "{generation:?}, {annotation:?}");
    }
    let mut stripped = standby();
    stripped.spec.source = None;
    assert_eq!(Mark::due(&stripped), Some(Mark::Following(1)));
}

/// A cutover proceeds unforced only from a read-only source with an equal GTID set, and never while the source is seen writable.
#[test]
fn a_cutover_needs_its_proof() {
    let unreachable = Finding::new(SourceState::Unreachable, "no response");
    let owned = source(|source| source.gtid_owned = format!("{OUTSIDE}:11"));
    for (case, applied, source, expected) in [
        ("equal", 10, Some(source(|_| {})), ["proven", "proven"]),
        (
            "unknown accounts",
            10,
            Some(source(|source| source.accounts = None)),
            ["await", "forced"],
        ),
        (
            "super_read_only",
            10,
            Some(source(|source| {
                (source.accounts, source.super_read_only) = (None, true)
            })),
            ["proven", "proven"],
        ),
        ("behind", 9, Some(source(|_| {})), ["catch up", "catch up"]),
        ("committing", 10, Some(owned), ["catch up", "catch up"]),
        ("ahead", 11, Some(source(|_| {})), ["refuse", "forced"]),
        (
            "writable",
            10,
            Some(source(|source| source.read_only = false)),
            ["await", "await"],
        ),
        (
            "writable and ahead",
            11,
            Some(source(|source| source.read_only = false)),
            ["refuse", "await"],
        ),
        (
            "replica",
            10,
            Some(source(|source| source.is_replica = true)),
            ["refuse", "forced"],
        ),
        (
            "group",
            10,
            Some(source(|source| source.is_in_group = true)),
            ["refuse", "forced"],
        ),
        (
            "no GTIDs",
            10,
            Some(source(|source| source.logs_gtids = false)),
            ["refuse", "forced"],
        ),
        ("unreachable", 10, None, ["refuse", "forced"]),
    ] {
        let verdicts = [false, true].map(|accept_loss| {
            let request = CutoverRequest {
                accept_loss,
                ..CutoverRequest::default()
            };
            match judge(
                &standby(),
                &request,
                &view(IAD, applied),
                source.as_ref().ok_or(&unreachable),
            ) {
                Verdict::Proceed(outcome) if outcome.is_forced => "forced",
                Verdict::Proceed(_) => "proven",
                Verdict::CatchUp(_) => "catch up",
                Verdict::AwaitSource(_) => "await",
                Verdict::Wait(_) => "wait",
                Verdict::Refuse(_) => "refuse",
            }
        });
        assert_eq!(verdicts, expected, "{case}");
    }
}

/// A request that is waiting outlasts a source that does not respond for a moment.
#[test]
fn a_waiting_cutover_survives_a_silent_source() {
    let (mut group, request) = (standby(), CutoverRequest::default());
    group.status.source.as_mut().unwrap().cutover = Some(Cutover::new(
        request.id.clone(),
        CutoverState::Waiting,
        String::new(),
        at(0),
    ));
    let silent = Finding::new(SourceState::Unreachable, "Too many connections");
    assert_matches!(judge(&group, &request, &view(IAD, 10), Err(&silent)), Verdict::Wait(_));
}

/// Transactions that the source has lost stay errant after it has used their GTIDs again.
#[test]
fn reused_gtids_do_not_end_a_divergence() {
    let (mut group, head, lossy) = (standby(), view(IAD, 12), source(|_| {}));
    let finding = compare(&group, &head, &lossy, &lossy.errant(&group, &head)).unwrap();
    assert_eq!(finding.state, SourceState::Diverged);
    let mut followed = record::Followed::from(finding);
    (followed.head, followed.source) = (Some(Box::new(head.clone())), Some(Box::new(lossy)));
    record::observe(&mut group, &site(IAD), &followed, at(1));
    let later = source(|source| source.gtid_executed = format!("{OUTSIDE}:1-20"));
    assert_eq!(later.errant(&group, &head).to_string(), format!("{OUTSIDE}:11-12"));
}

/// A head that responds stays, and a lost one is replaced by a candidate even if another site is further.
#[test]
fn the_head_moves_only_when_it_is_lost() {
    let mut group = standby();
    let mut servers =
        head::Servers::from([(IAD, 8), (PDX, 9), (FRA, 10)].map(|(name, count)| (site(name), view(name, count))));
    assert_eq!(head::choose(&group, &servers, None, at(1)), Some(&site(IAD)));
    servers.remove(&site(IAD));
    assert_eq!(
        head::choose(&group, &servers, None, at(1)),
        Some(&site(IAD)),
        "one missed probe"
    );
    status_of(&mut group, IAD).state = SiteState::Unreachable;
    assert_eq!(head::choose(&group, &servers, None, at(1)), Some(&site(PDX)));
}

/// A group that has diverged moves its head to a site with more of its history, so that this site does not count as errant.
#[test]
fn a_diverged_group_keeps_its_longest_history() {
    let mut group = standby();
    let servers = head::Servers::from([(IAD, 11), (PDX, 12)].map(|(name, count)| (site(name), view(name, count))));
    for (state, expected) in [(SourceState::Following, IAD), (SourceState::Diverged, PDX)] {
        group.status.source.as_mut().unwrap().state = state;
        assert_eq!(head::choose(&group, &servers, None, at(1)), Some(&site(expected)));
    }
}

/// Until a source has taken over, a site that may lack the former primary's last transactions neither becomes the head nor is cut over.
#[test]
fn the_former_primarys_transactions_are_kept() {
    let (mut group, mut own) = (standby(), WritesStopped::default());
    own.former_primary = Some(site(IAD));
    status_of(&mut group, IAD).state = SiteState::Unreachable;
    let servers = head::Servers::from([(site(PDX), view(PDX, 10))]);
    for (last, expected) in [(None, None), (Some(11), None), (Some(10), Some(&site(PDX)))] {
        own.gtid_executed = last.map(|count| format!("{OUTSIDE}:1-{count}"));
        assert_eq!(head::choose(&group, &servers, Some(&own), at(1)), expected, "{last:?}");
        let mut moved = group.clone();
        succession::record(&group, &mut moved.status, &site(PDX), None, at(1));
        moved.status.source.as_mut().unwrap().writes_stopped = Some(own.clone());
        let verdict = judge(&moved, &CutoverRequest::default(), &view(PDX, 10), Ok(&source(|_| {})));
        assert_eq!(
            matches!(verdict, Verdict::Proceed(_)),
            expected.is_some(),
            "{verdict:?}"
        );
    }
}

/// A head that applies later transactions without earlier ones does not count as following, and one that only lags does.
#[test]
fn skipped_transactions_are_reported() {
    let mut group = standby();
    let mut observe = |applied: &str, logged: u32| {
        let mut head = servers::detached(IAD);
        head.gtid_executed = format!("{OUTSIDE}:{applied}");
        let mut followed = record::Followed::from(Finding::new(SourceState::Following, ""));
        followed.head = Some(Box::new(head.try_into().unwrap()));
        followed.source = Some(Box::new(source(|source| {
            source.gtid_executed = format!("{OUTSIDE}:1-{logged}")
        })));
        record::observe(&mut group, &site(IAD), &followed, at(1));
        standby::status(&group).unwrap().state
    };
    assert_eq!([observe("1-5", 10), observe("1-7", 12)], [SourceState::Following; 2]);
    assert_eq!(
        [observe("1-7:11-13", 13), observe("1-7:11-13", 13)],
        [SourceState::ReplicationFailed; 2]
    );
    assert_eq!(observe("1-13", 13), SourceState::Following);
}

/// A head whose receiver is stuck reports no lag of its own, and lags for as long as it lacks a transaction.
#[test]
fn the_lag_includes_the_receivers() {
    let mut group = standby();
    let mut observe = |applied: u32, time| {
        let mut head = servers::replica(IAD);
        (head.gtid_executed, head.channels[0].seconds_behind_source) = (format!("{OUTSIDE}:1-{applied}"), Some(0));
        let mut followed = record::Followed::from(Finding::new(SourceState::Following, ""));
        (followed.head, followed.source) = (Some(Box::new(head.try_into().unwrap())), Some(Box::new(source(|_| {}))));
        record::observe(&mut group, &site(IAD), &followed, time);
        standby::status(&group).unwrap().seconds_behind_source
    };
    let later = at(0).after(std::time::Duration::from_secs(40));
    assert_eq!(
        [observe(5, at(0)), observe(6, later), observe(10, later)],
        [0, 40, 0].map(Some)
    );
}

/// A run that was admitted before the group became a standby takes no claim, even if its probes have passed.
#[test]
fn a_waiting_run_ends_when_the_group_becomes_a_standby() {
    let mut world = World::at_phase(Phase::Admitting);
    add_source(&mut world.group);
    world.deliver(facts::granted_with_change(|_| {}));
    world.assert_ended(Outcome::NotStarted, Reason::ConcurrentOperation);
}

/// A group that becomes a standby before a promotion is probed starts from the new primary, not from `activeSite`.
#[test]
fn the_first_head_is_the_site_that_was_just_promoted() {
    let mut world = World::at_phase(Phase::Publishing);
    world.group.status.active_site = Some(site(IAD));
    add_source(&mut world.group);
    assert_eq!(primary::head(&world.group), Some(&site(PDX)));
}

/// A pass that began in an ordinary group cannot enable semi-sync on the head, and the head's plan disables it if it is enabled.
#[test]
fn the_heads_applier_waits_for_no_acknowledgement() {
    let (before, group) = (orders(), standby());
    let desired = |group, mandate| Desired {
        group,
        site: &before.spec.sites[0],
        source: &before.spec.sites[0],
        mandate,
    };
    let stale = desired(&before, Mandate::SemiSync);
    assert!(stale.is_allowed_by(&before) && !stale.is_allowed_by(&group));

    let mut head = servers::replica(IAD);
    let channel = &mut head.channels[0];
    (channel.source_host, channel.source_port) = ("legacy".to_owned(), 3306);
    (channel.source_uuid, channel.retrieved_gtid_set) = (OUTSIDE.parse().ok(), format!("{OUTSIDE}:1-10"));
    head.gtid_executed = format!("{OUTSIDE}:1-8");
    let unreachable = Finding::new(SourceState::Unreachable, "no response");
    for outside in [Ok(Box::new(source(|_| {}))), Err(unreachable)] {
        for enabled in [false, true] {
            let source = SemiSyncSource {
                enabled,
                active: enabled,
                lossless: true,
                wait_for: 1,
                clients: 0,
                waiting: enabled.into(),
            };
            let evidence = Evidence {
                server: Some(head.clone().try_into().unwrap()),
                outside: Some(outside.clone()),
                semi_sync: Some(SemiSync {
                    source: Some(source),
                    replica: None,
                    server: None,
                }),
                settings: Some(Vec::new()),
                relay_log: Some(relay_log(&[])),
                ..Evidence::default()
            };
            let step = Follow::default()
                .next(&desired(&group, Mandate::Head), &evidence, at(1))
                .unwrap();
            let stops_waiting = step
                .actions
                .into_iter()
                .any(|action| action == Action::Change(Change::StopWaiting));
            assert_eq!(stops_waiting, enabled, "{outside:?}");
        }
    }
}

/// A head whose receiver has reconnected on its own applies the new server's transactions only if that server has all of its
/// own. It applies those of the earlier server in any case, and discards the others once it is known to have diverged.
#[test]
fn the_applier_passes_only_compared_files() {
    const SUCCESSOR: &str = "99999999-0000-4000-8000-000000000002";
    let mut group = standby();
    group.status.source.as_mut().unwrap().compared = Some(ComparedSource::new(
        OUTSIDE.parse().unwrap(),
        format!("{OUTSIDE}:1-5"),
        false,
    ));
    let successor = |kept: u32| {
        Ok(Box::new(source(|source| {
            source.server_uuid = SUCCESSOR.parse().unwrap();
            source.gtid_executed = format!("{OUTSIDE}:1-{kept},{SUCCESSOR}:1-3");
        })))
    };
    let unreachable = || Err(Finding::new(SourceState::Unreachable, "no response"));
    let apply_before = |file: &str| vec![Change::StartApplierBefore(file.to_owned())];
    let (site, foreign) = (&group.spec.sites[0], format!("{SUCCESSOR}:1-3"));
    let discard = vec![
        Change::StopThreads,
        Change::SetSource(site.into(), foreign.parse().unwrap()),
        Change::Detach,
    ];
    for (case, applied, outside, expected, withheld) in [
        ("lossless", 8, successor(10), apply_before("relay.000008"), ""),
        ("lossy", 8, successor(9), apply_before("relay.000007"), &foreign),
        ("lossy, applied", 10, successor(9), discard.clone(), &foreign),
        ("source returns", 10, Ok(Box::new(source(|_| {}))), discard, &foreign),
        ("unknown", 8, unreachable(), apply_before("relay.000007"), &foreign),
        ("unknown, applied", 10, unreachable(), Vec::new(), &foreign),
    ] {
        let mut head = servers::replica(IAD);
        let channel = &mut head.channels[0];
        (channel.source_host, channel.source_port) = ("legacy".to_owned(), 3306);
        (channel.io_running, channel.sql_running) = (false, false);
        channel.retrieved_gtid_set = format!("{OUTSIDE}:1-10,{foreign}");
        head.gtid_executed = format!("{OUTSIDE}:1-{applied}");
        let evidence = Evidence {
            server: Some(head.try_into().unwrap()),
            outside: Some(outside),
            semi_sync: Some(SemiSync {
                source: None,
                replica: None,
                server: None,
            }),
            settings: Some(Vec::new()),
            has_no_data_changes: Some(false),
            relay_log: Some(relay_log(&[1, 8, 8, 10])),
            ..Evidence::default()
        };
        let desired = Desired {
            group: &group,
            site,
            source: site,
            mandate: Mandate::Head,
        };
        let step = Follow::default().next(&desired, &evidence, at(1)).unwrap();
        let expected: Vec<Action> = expected.into_iter().map(Action::Change).collect();
        let changes = step.actions.iter().filter(|action| matches!(action, Action::Change(_)));
        assert_eq!(changes.cloned().collect::<Vec<_>>(), expected, "{case}");
        let Then::Done(followed) = step.then else {
            panic!("{case} has another stage");
        };
        assert_eq!(followed.withheld.to_string(), withheld, "{case}");
    }
}

/// Of two opposite `cutover --from` commands, at most one leaves a request, in whichever order they begin and take their steps.
#[test]
fn opposite_handovers_never_both_succeed() {
    let mut outcomes = [0; 3];
    for order in 0..1_u32 << 10 {
        // Both are standbys after an interrupted move, and their writes have stopped.
        let mut groups = [standby(), standby()];
        for (index, group) in groups.iter_mut().enumerate() {
            let [own, other] = [index, 1 - index].map(|number| format!("99999999-0000-4000-8000-00000000000{number}"));
            group.uid = bloodraven_types::ObjectUid::new(&own);
            group.status.sites[0].server_uuid = own.parse().ok();
            let status = group.status.source.as_mut().unwrap();
            (status.server_uuid, status.writes_stopped) = (other.parse().ok(), Some(WritesStopped::default()));
        }
        let (mut runs, mut has_ended) = ([None, None], [false; 2]);
        for first in (0..10).map(|bit| (order >> bit & 1) as usize) {
            let (from, to) = (&groups[first], &groups[1 - first]);
            let options = Options {
                id: first.to_string(),
                ..Options::default()
            };
            let Some(run) = &runs[first] else {
                runs[first] = Some(Handover::begin(from, to, options).unwrap());
                continue;
            };
            let (target, value) = match run.next(from, to, at(0)) {
                Step::Yield(mark) if !has_ended[first] => (first, mark),
                Step::Request(request) if !has_ended[first] => (1 - first, request),
                Step::Yield(_) | Step::Request(_) | Step::Wait(_) | Step::Abandon(_) => {
                    has_ended[first] = true;
                    continue;
                }
            };
            has_ended[first] = !value.yields;
            groups[target].annotations.insert(CUTOVER.to_owned(), value.to_string());
            let requests = groups
                .iter()
                .filter(|group| cutover::pending(group, CUTOVER, None).is_some());
            outcomes[requests.count()] += 1;
        }
    }
    assert!(outcomes[1] > 0 && outcomes[2] == 0, "{outcomes:?}");
}
