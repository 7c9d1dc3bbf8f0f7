//! The read-only user. The requests are those that version 0.4 of the `nats` CLI sends for the commands in the manual.

use async_nats::Client;
use bloodraven_bus::STREAM;
use bloodraven_messages::v1::inbox_prefix;
use futures::StreamExt as _;
use serde_json::{Value, json};

use super::*;

const READER: &str = "kubectl-bloodraven";
const CONTROLLER: &str = "topology-manager";
const GROUP_SUBJECTS: &str = "bloodraven.v1.default.orders.>";

/// A stream, and a controller that has stopped and left its consumer.
struct Fixture {
    lab: Lab,
    bus: NatsBus<TestClock>,
    cli: Client,
}

impl Fixture {
    async fn start(hint: &str) -> Self {
        let options_of_lab = LabOptions {
            nats_authorization: Some(nats_permissions()),
            ..LabOptions::for_test(hint)
        };
        let lab = lab_with(options_of_lab).await;
        let of = async |name: &str| connect_as_component(&lab, name, password(&lab, part(name)).as_str().into()).await;
        let (writer, manager) = (of("status-writer").await, of(CONTROLLER).await);
        retry_until_ok("the stream exists", || bloodraven_bus::ensure_stream(&writer)).await;
        let commands = InboxOptions {
            keeps_stream: false,
            ..options(CONTROLLER)
        };
        let commands = Inbox::open(&manager, commands).await.unwrap();
        wait_for_consumer(&manager, CONTROLLER).await;
        commands.close().await;
        let cli = async_nats::ConnectOptions::new()
            .user_and_password(READER.to_owned(), password(&lab, part(READER)))
            .custom_inbox_prefix(inbox_prefix(READER))
            .connect(lab.nats_nodes()[0].address().to_string());
        let (cli, bus) = (
            cli.await.unwrap(),
            NatsBus::new(&writer, TestClock::new()).await.unwrap(),
        );
        Self { lab, bus, cli }
    }

    async fn send_command(&self) {
        self.bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
        assert!(self.bus.flush_within(WAIT_TIMEOUT).await);
    }

    /// `Value::Null` is an empty request.
    async fn request(&self, api: &str, body: Value) -> Value {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let send = || self.cli.request(format!("$JS.API.{api}"), body.clone().into());
        serde_json::from_slice(&retry_until_ok(api, send).await.payload).unwrap()
    }

    async fn read_history(&self) -> Vec<Message> {
        let secret = password(&self.lab, part(READER));
        let reader = connect_as_component(&self.lab, READER, secret.as_str().into()).await;
        let group = run_of("orders", 1).group;
        retry_until_ok("the stream is read", || read_run(&reader, &group, None)).await
    }

    async fn consumer(&self, name: &str) -> Value {
        self.request(&format!("CONSUMER.INFO.{STREAM}.{name}"), Value::Null)
            .await
    }
}

async fn next(subscriber: &mut async_nats::Subscriber) -> async_nats::Message {
    tokio::time::timeout(WAIT_TIMEOUT, subscriber.next())
        .await
        .unwrap()
        .unwrap()
}

/// `subscribe`, `stream ls`, `stream subjects`, `stream get` and the consumer reports work for the read-only user.
#[tokio::test(flavor = "multi_thread")]
async fn the_nats_cli_can_inspect_the_stream() {
    let fixture = Fixture::start("nats-cli").await;
    let (cli, first_page) = (&fixture.cli, || json!({ "offset": 0 }));
    fixture.send_command().await;

    let streams = fixture.request("STREAM.LIST", first_page()).await;
    assert_eq!(streams["streams"][0]["config"]["name"], STREAM, "{streams}");
    assert_eq!(
        fixture.request("STREAM.NAMES", first_page()).await["streams"],
        json!([STREAM])
    );
    let stream = fixture.request(&format!("STREAM.INFO.{STREAM}"), Value::Null).await;
    assert_eq!(stream["state"]["messages"], 1, "{stream}");
    let subject = "bloodraven.v1.default.orders.command.probe-grant";
    let filter = json!({ "subjects_filter": GROUP_SUBJECTS, "offset": 0 });
    let subjects = fixture.request(&format!("STREAM.INFO.{STREAM}"), filter).await;
    assert_eq!(subjects["state"]["subjects"], json!({ subject: 1 }), "{subjects}");
    for selector in [json!({ "seq": 1 }), json!({ "last_by_subj": subject })] {
        let stored = fixture.request(&format!("STREAM.MSG.GET.{STREAM}"), selector).await;
        assert_eq!(stored["message"]["subject"], subject, "{stored}");
    }

    let names = fixture.request(&format!("CONSUMER.NAMES.{STREAM}"), first_page()).await;
    assert_eq!(names["consumers"], json!([CONTROLLER]));
    let report = fixture.request(&format!("CONSUMER.LIST.{STREAM}"), first_page()).await;
    assert_eq!(report["consumers"][0]["name"], CONTROLLER, "{report}");

    let mut live = cli.subscribe(GROUP_SUBJECTS).await.unwrap();
    let backlog = fixture.consumer(CONTROLLER).await;
    assert_eq!(backlog["ack_floor"]["consumer_seq"], 0, "{backlog}");
    // Subscriptions propagate between the servers asynchronously.
    let publish_until_seen = async {
        loop {
            fixture.send_command().await;
        }
    };
    tokio::select! {
        message = next(&mut live) => assert_eq!(message.subject.as_str(), subject),
        () = publish_until_seen => {}
    }
}

/// The read-only user's requests to create a consumer, to change a controller's, or to remove a message, are refused.
#[tokio::test(flavor = "multi_thread")]
async fn the_reader_is_refused_changes_to_a_controllers_consumer() {
    let fixture = Fixture::start("nats-reader").await;
    let before = fixture.consumer(CONTROLLER).await["config"].clone();
    assert_eq!(before["name"], CONTROLLER);
    let mut config = before.clone();
    config["max_ack_pending"] = 1.into();
    let update = json!({ "stream_name": STREAM, "config": config }).to_string();
    let of_controller = [
        "CREATE",
        "DURABLE.CREATE",
        "DELETE",
        "MSG.NEXT",
        "PAUSE",
        "RESET",
        "LEADER.STEPDOWN",
    ]
    .map(|verb| format!("$JS.API.CONSUMER.{verb}.{STREAM}.{CONTROLLER}"));
    let others = [
        format!("$JS.API.CONSUMER.CREATE.{STREAM}"),
        format!("$JS.API.CONSUMER.CREATE.{STREAM}.own"),
        format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.own"),
        format!("$JS.API.CONSUMER.CREATE.{STREAM}.{CONTROLLER}.{GROUP_SUBJECTS}"),
        format!("$JS.ACK.{STREAM}.{CONTROLLER}.1.1.1.1.0"),
        format!("$JS.ACK._.hash.{STREAM}.{CONTROLLER}.1.1.1.1.0"),
        format!("$JS.API.STREAM.PURGE.{STREAM}"),
        format!("$JS.API.STREAM.MSG.DELETE.{STREAM}"),
    ];
    for subject in of_controller.iter().chain(&others) {
        let refusal = publish_rejection(&fixture.lab, part(READER), subject, update.as_bytes()).await;
        assert!(
            refusal.is_some_and(|text| text.contains("Permissions Violation")),
            "{subject}"
        );
    }
    assert_eq!(fixture.consumer(CONTROLLER).await["config"], before);
}

/// The server does not check where a reply goes, but no reply to the read-only user changes a consumer, removes a message, or
/// passes for a controller's.
#[tokio::test(flavor = "multi_thread")]
async fn a_redirected_reply_is_harmless() {
    let fixture = Fixture::start("nats-replies").await;
    fixture.send_command().await;
    let state = async || {
        let stream = fixture.request(&format!("STREAM.INFO.{STREAM}"), Value::Null).await;
        let consumer = fixture.consumer(CONTROLLER).await;
        let delivered = &consumer["delivered"]["consumer_seq"];
        json!([
            stream["config"],
            stream["state"]["first_seq"],
            consumer["created"],
            consumer["config"],
            delivered
        ])
    };
    let before = state().await;
    let mut targets = vec!["bloodraven.v1.default.orders.command.probe-grant".to_owned()];
    targets.extend(["DELETE", "PURGE", "UPDATE", "MSG.DELETE"].map(|verb| format!("$JS.API.STREAM.{verb}.{STREAM}")));
    targets.extend(
        ["CREATE", "DELETE", "MSG.NEXT", "PAUSE", "RESET"]
            .map(|verb| format!("$JS.API.CONSUMER.{verb}.{STREAM}.{CONTROLLER}")),
    );
    for allowed in part(READER).permissions().publish {
        for target in &targets {
            for body in ["", r#"{"seq":1}"#] {
                let request = allowed.replace('*', CONTROLLER);
                fixture
                    .cli
                    .publish_with_reply(request.clone(), target.clone(), body.into())
                    .await
                    .unwrap();
                // The same server answers this request after that one.
                retry_until_ok(&request, || fixture.cli.request(request.clone(), body.into())).await;
                assert_eq!(state().await, before, "{request} with the reply subject {target}");
            }
        }
    }
    assert_eq!(fixture.read_history().await.len(), 1);
}
