//! Change notifications for groups. A watch can lag, repeat and skip events, so callers read the group again before
//! acting.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_crd::StoredGroup;
use bloodraven_types::{Group, GroupKey, ObjectUid};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use kube::runtime::utils::Backoff;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};

use crate::watch_api::watch_api;

/// Server-side timeout of one watch, in seconds. A connection that broke silently is detected shortly after this time.
pub(crate) const WATCH_TIMEOUT_SECONDS: u32 = 30;
/// Delay before retrying a failed watch. Listing is cheap, and an outage must not delay a request for longer than it lasts.
pub(crate) const WATCH_RETRY: ConstantBackoff = ConstantBackoff(Duration::from_secs(1));
/// The timeout and the retry delay of a watch whose caller also reads the group.
const SPARING_WATCH_TIMEOUT_SECONDS: u32 = 290;
const SPARING_RETRY_DELAY: Duration = Duration::from_secs(30);

/// A notification from the group watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// The group was created, changed or listed again.
    Applied(Box<Group>),
    /// The group was deleted, or replaced by another object of the same name.
    Deleted {
        /// The group's namespace and name.
        key: GroupKey,
        /// The UID of the deleted object.
        uid: ObjectUid,
    },
    /// The group exists but cannot be parsed.
    Unreadable {
        /// The group's namespace and name.
        key: GroupKey,
        /// The invalid field and the error.
        problem: String,
    },
    /// All existing groups, if any, have been reported.
    Listed,
}

/// Watches the groups in one namespace or in all. The stream never ends: after any failure, including 410 Gone, it
/// lists the groups again and reports those that were deleted in the meantime.
pub fn watch_groups(client: Client, namespace: Option<&str>) -> BoxStream<'static, GroupEvent> {
    let api: Api<StoredGroup> = watch_api(client, namespace);
    watch(
        api,
        watcher::Config::default().timeout(WATCH_TIMEOUT_SECONDS),
        WATCH_RETRY,
    )
}

/// Like [`watch_groups`], for one group. A Role that names only this group is sufficient.
pub fn watch_group(client: Client, key: &GroupKey) -> BoxStream<'static, GroupEvent> {
    watch_one(client, key, WATCH_TIMEOUT_SECONDS, WATCH_RETRY)
}

/// Like [`watch_group`], with far fewer requests. It may stay broken for minutes, so the caller must also read the group.
pub fn watch_group_sparingly(client: Client, key: &GroupKey) -> BoxStream<'static, GroupEvent> {
    watch_one(
        client,
        key,
        SPARING_WATCH_TIMEOUT_SECONDS,
        ConstantBackoff(SPARING_RETRY_DELAY),
    )
}

fn watch_one(client: Client, key: &GroupKey, seconds: u32, retry: ConstantBackoff) -> BoxStream<'static, GroupEvent> {
    let selected = watcher::Config::default().fields(&format!("metadata.name={}", key.name));
    watch(
        watch_api(client, Some(&key.namespace)),
        selected.timeout(seconds),
        retry,
    )
}

fn watch(api: Api<StoredGroup>, config: watcher::Config, retry: ConstantBackoff) -> BoxStream<'static, GroupEvent> {
    watcher(api, config)
        .backoff(retry)
        .scan(KnownGroups::default(), |known, event| {
            let events = match event {
                Ok(event) => known.events(event),
                Err(error) => {
                    tracing::warn!(error = %error, "watching groups failed; listing them again");
                    Vec::new()
                }
            };
            std::future::ready(Some(stream::iter(events)))
        })
        .flatten()
        .boxed()
}

/// A backoff whose delay does not grow.
pub(crate) struct ConstantBackoff(Duration);

impl Iterator for ConstantBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(self.0)
    }
}

impl Backoff for ConstantBackoff {
    fn reset(&mut self) {}
}

/// The objects that exist according to the watch.
#[derive(Default)]
struct KnownGroups {
    current: BTreeMap<GroupKey, ObjectUid>,
    /// The objects returned so far by a list in progress. Objects missing from the completed list have been deleted.
    listed: Option<BTreeMap<GroupKey, ObjectUid>>,
}

impl KnownGroups {
    fn events(&mut self, event: watcher::Event<StoredGroup>) -> Vec<GroupEvent> {
        match event {
            watcher::Event::Init => {
                self.listed = Some(BTreeMap::new());
                Vec::new()
            }
            watcher::Event::InitApply(object) | watcher::Event::Apply(object) => self.record_applied(object),
            watcher::Event::InitDone => self.finish_listing(),
            watcher::Event::Delete(object) => {
                let (key, uid) = identity(&object);
                self.current.remove(&key);
                vec![GroupEvent::Deleted { key, uid }]
            }
        }
    }

    fn record_applied(&mut self, object: StoredGroup) -> Vec<GroupEvent> {
        let (key, uid) = identity(&object);
        let mut events = Vec::new();
        if let Some(listed) = &mut self.listed {
            listed.insert(key.clone(), uid.clone());
        }
        if let Some(former) = self.current.insert(key.clone(), uid.clone())
            && former != uid
        {
            events.push(GroupEvent::Deleted {
                key: key.clone(),
                uid: former,
            });
        }
        events.push(match object.read() {
            Ok(group) => GroupEvent::Applied(Box::new(group)),
            Err(error) => GroupEvent::Unreadable {
                key,
                problem: error.to_string(),
            },
        });
        events
    }

    fn finish_listing(&mut self) -> Vec<GroupEvent> {
        let Some(listed) = self.listed.take() else {
            return Vec::new();
        };
        let before = std::mem::replace(&mut self.current, listed);
        before
            .into_iter()
            .filter(|(key, _)| !self.current.contains_key(key))
            .map(|(key, uid)| GroupEvent::Deleted { key, uid })
            .chain([GroupEvent::Listed])
            .collect()
    }
}

fn identity(object: &StoredGroup) -> (GroupKey, ObjectUid) {
    let metadata = &object.metadata;
    let text = |part: &Option<String>| part.clone().unwrap_or_default();
    (
        GroupKey::new(text(&metadata.namespace), text(&metadata.name)),
        ObjectUid::new(text(&metadata.uid)),
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::json;
    use serde_json::value::to_raw_value;

    use super::*;

    fn object(name: &str, uid: &str) -> StoredGroup {
        serde_json::from_value(json!({
            "apiVersion": "shipstream.io/v1alpha1",
            "kind": "MysqlFailoverGroup",
            "metadata": { "namespace": "default", "name": name, "uid": uid, "resourceVersion": "1" },
            "spec": { "sites": [] },
        }))
        .unwrap()
    }

    fn deleted(name: &str, uid: &str) -> GroupEvent {
        GroupEvent::Deleted {
            key: GroupKey::new("default", name),
            uid: ObjectUid::new(uid),
        }
    }

    fn list(known: &mut KnownGroups, objects: &[(&str, &str)]) -> Vec<GroupEvent> {
        let mut events = known.events(watcher::Event::Init);
        for (name, uid) in objects {
            events.extend(known.events(watcher::Event::InitApply(object(name, uid))));
        }
        events.extend(known.events(watcher::Event::InitDone));
        assert_eq!(events.pop(), Some(GroupEvent::Listed));
        events
    }

    /// After a gap in the watch, a group that was deleted or recreated is reported as deleted, and one that still
    /// exists is reported as applied. report: B56; spec: PF-CLM-08
    #[test]
    fn a_new_listing_reports_deleted_groups() {
        let mut known = KnownGroups::default();
        assert_eq!(list(&mut known, &[("a", "1"), ("b", "2"), ("c", "3")]).len(), 3);
        let events = list(&mut known, &[("a", "1"), ("b", "9")]);
        assert_matches!(&events[0], GroupEvent::Applied(group) if group.key.name == "a");
        assert_eq!(events[1], deleted("b", "2"));
        assert_matches!(&events[2], GroupEvent::Applied(group) if group.uid.as_str() == "9");
        assert_eq!(events[3..], [deleted("c", "3")]);
    }

    /// An interrupted list does not report groups as deleted. report: B56
    #[test]
    fn a_broken_listing_deletes_nothing() {
        let mut known = KnownGroups::default();
        list(&mut known, &[("a", "1"), ("b", "2")]);
        known.events(watcher::Event::Init);
        known.events(watcher::Event::InitApply(object("a", "1")));
        let events = list(&mut known, &[("a", "1"), ("b", "2")]);
        assert!(
            events.iter().all(|event| matches!(event, GroupEvent::Applied(_))),
            "{events:?}"
        );
    }

    /// A group that cannot be parsed is reported as unreadable and does not hide other groups.
    #[test]
    fn an_unreadable_group_hides_no_other() {
        let mut known = KnownGroups::default();
        let mut broken = object("a", "1");
        broken.spec = to_raw_value(&json!({ "sites": 7 })).ok();
        known.events(watcher::Event::Init);
        let events = known.events(watcher::Event::InitApply(broken));
        let [GroupEvent::Unreadable { key, problem }] = events.as_slice() else {
            panic!("{events:?}");
        };
        assert_eq!(key.name, "a");
        assert!(problem.starts_with("spec.sites"), "{problem}");
        assert_eq!(known.events(watcher::Event::InitApply(object("b", "2"))).len(), 1);
    }
}
