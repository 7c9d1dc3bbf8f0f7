//! The shipped NATS permissions on real servers: each component can do its own job and no other's.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod reader;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::{Event, ServerError};
use bloodraven_bus::{BusOptions, Connection, Credentials, Inbox, InboxOptions, NatsBus, Presence, connect, read_run};
use bloodraven_lab::{Lab, LabOptions};
use bloodraven_messages::v1::{Message, PARTS, Part, Role, encode, nats_permissions};
use bloodraven_ports::{Actor, Bus as _, Password, PresenceReply};
use bloodraven_types::fact::Waiting;
use bloodraven_types::{Fact, Timestamp, WaitReason};
use tokio::sync::mpsc;

use crate::common::{
    TestClock, WAIT_TIMEOUT, command, lab_with, options, retry_until_ok, run_of, wait_for_consumer, wait_until,
};

async fn lab(hint: &str) -> Lab {
    lab_with(LabOptions {
        nats_authorization: Some(nats_permissions()),
        ..LabOptions::for_test(hint)
    })
    .await
}

fn part(component: &str) -> &'static Part {
    PARTS.iter().find(|part| part.program == component).unwrap()
}

fn password(lab: &Lab, part: &Part) -> String {
    lab.credentials().nats_users[&part.password_variable()].clone()
}

/// Connects as a component does.
async fn connect_as_component(lab: &Lab, component: &str, password: Password) -> Connection {
    let options = BusOptions {
        urls: lab
            .nats_nodes()
            .iter()
            .map(|node| format!("nats://{}", node.address()))
            .collect(),
        credentials: Some(Credentials {
            user: part(component).user(),
            password,
        }),
        certificates: None,
        name: component.to_owned(),
    };
    let connection = connect(options).await.unwrap();
    wait_until("connected", || connection.is_connected()).await;
    connection
}

/// Publishes to a subject as a user and returns the server's rejection, if any.
async fn publish_rejection(lab: &Lab, part: &Part, subject: &str, payload: &[u8]) -> Option<String> {
    let (sender, mut errors) = mpsc::unbounded_channel();
    let client = async_nats::ConnectOptions::new()
        .user_and_password(part.user(), password(lab, part))
        .event_callback(move |event| {
            let sender = sender.clone();
            async move {
                if let Event::ServerError(error) = event {
                    let _ = sender.send(error);
                }
            }
        })
        .connect(lab.nats_nodes()[0].address().to_string())
        .await
        .unwrap();
    client
        .publish(subject.to_owned(), payload.to_vec().into())
        .await
        .unwrap();
    client.flush().await.unwrap();
    // No component may use this subject, so its rejection marks the end of any errors for the previous publish.
    client.publish("forbidden", "".into()).await.unwrap();
    let first = tokio::time::timeout(WAIT_TIMEOUT, errors.recv())
        .await
        .unwrap()
        .unwrap();
    let ServerError::Other(first) = first else {
        return Some(first.to_string());
    };
    (!first.contains("forbidden")).then_some(first)
}

/// The server accepts a command or fact only from the component that owns it and rejects other users and anonymous
/// clients, while the owners can do their whole job.
#[tokio::test(flavor = "multi_thread")]
async fn a_component_cannot_publish_for_another() {
    let lab = lab("permissions").await;
    let clock = TestClock::new();
    let of = async |name: &str| connect_as_component(&lab, name, password(&lab, part(name)).as_str().into()).await;
    let (writer, manager) = (of("status-writer").await, of("topology-manager").await);
    let facts = InboxOptions {
        filters: vec![bloodraven_messages::v1::SubjectFilter::FACTS],
        ..options("status-writer")
    };
    let mut facts = Inbox::open(&writer, facts).await.unwrap();
    let commands = InboxOptions {
        record_feed: true,
        keeps_stream: false,
        ..options("topology-manager")
    };
    let mut commands = Inbox::open(&manager, commands).await.unwrap();
    // A component may miss messages published before its consumer exists.
    wait_for_consumer(&writer, "status-writer").await;
    wait_for_consumer(&manager, "topology-manager").await;

    let time = Timestamp::from_unix_seconds(1_776_695_520);
    let forged = [
        Message::command("status-writer", time, run_of("forged", 1), 1, command()),
        Message::fact(
            "topology-manager",
            time,
            run_of("forged", 1),
            1,
            Fact::Waiting(Waiting {
                reason: WaitReason::TargetLagging,
                detail: String::new(),
            }),
        ),
    ];
    for (message, owner) in forged.iter().zip(["status-writer", "topology-manager"]) {
        for part in PARTS.iter().filter(|part| part.program != owner) {
            let refused = publish_rejection(&lab, part, &message.subject(), &encode(message).unwrap()).await;
            let refused = refused.unwrap_or_default();
            assert!(
                refused.contains("Permissions Violation for Publish"),
                "{}: {refused:?}",
                part.program
            );
        }
    }
    let stranger = async_nats::connect(lab.nats_nodes()[0].address().to_string()).await;
    assert!(stranger.unwrap_err().to_string().contains("authorization violation"));

    let bus = NatsBus::new(&writer, clock).await.unwrap();
    bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
    let delivery = tokio::time::timeout(WAIT_TIMEOUT, commands.next())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        delivery.message().about,
        run_of("orders", 1),
        "the first command is the real one"
    );
    delivery.ack();
    let sender = NatsBus::new(&manager, clock).await.unwrap();
    let waiting = Waiting {
        reason: WaitReason::TargetLagging,
        detail: "pdx lags".to_owned(),
    };
    sender
        .report_fact(&run_of("orders", 1), Fact::Waiting(waiting))
        .await
        .unwrap();
    let delivery = tokio::time::timeout(WAIT_TIMEOUT, facts.next()).await.unwrap().unwrap();
    assert_eq!(
        delivery.message().about,
        run_of("orders", 1),
        "the first fact is the real one"
    );
    delivery.ack();
    assert!(bus.flush_within(WAIT_TIMEOUT).await && sender.flush_within(WAIT_TIMEOUT).await);

    let group = run_of("orders", 1).group;
    let mut presence = Presence::of(&manager, Actor::TopologyManager(&group)).await.unwrap();
    let answering = async { while presence.respond(true, &clock).await {} };
    let asking = async {
        // Subscriptions propagate between the servers asynchronously.
        while !matches!(
            bus.check_liveness(Actor::TopologyManager(&group)).await,
            PresenceReply::Ready(Some(_))
        ) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let answered = tokio::time::timeout(WAIT_TIMEOUT, async {
        tokio::select! {
            () = asking => true,
            () = answering => false,
        }
    });
    assert_eq!(answered.await, Ok(true), "a question was not answered");
    let reader = PARTS.iter().find(|part| part.role == Role::Reader).unwrap();
    let reader = of(reader.program).await;
    let history = retry_until_ok("the stream is read", || read_run(&reader, &group, None)).await;
    assert_eq!(history.len(), 2);
    commands.close().await;
    facts.close().await;
}

/// After a password rotation on the servers, a component reconnects with the new password without a restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_password_is_used_by_the_next_connection() {
    let lab = lab("rotation").await;
    let fencer = part("fencer");
    let current = Arc::new(Mutex::new(password(&lab, fencer)));
    let read = Arc::clone(&current);
    let connection = connect_as_component(
        &lab,
        "fencer",
        Password::new(move || read.lock().unwrap().clone().into()),
    )
    .await;
    lab.replace_nats_password(&fencer.password_variable(), "another one")
        .unwrap();
    wait_until("the server ends the connection", || !connection.is_connected()).await;
    *current.lock().unwrap() = "another one".to_owned();
    wait_until("connected again", || connection.is_connected()).await;
}
