//! The read-only user. The requests are those that version 0.4 of the `nats` CLI sends for the commands in the manual.

use async_nats::Client;
use bloodraven_bus::STREAM;
use bloodraven_messages::latest::inbox_prefix;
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
    async fn start(hint: &str, permissions: String) -> Self {
        let options_of_lab = LabOptions {
            nats_authorization: Some(permissions),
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

/// `subscribe`, `stream ls`, `stream get`, `stream view` and the consumer reports work for the read-only user.
#[tokio::test(flavor = "multi_thread")]
async fn the_nats_cli_can_inspect_the_stream() {
    let fixture = Fixture::start("nats-cli", nats_permissions()).await;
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
    for selector in [json!({ "seq": 1 }), json!({ "last_by_subj": subject })] {
        let stored = fixture.request(&format!("STREAM.MSG.GET.{STREAM}"), selector).await;
        assert_eq!(stored["message"]["subject"], subject, "{stored}");
    }

    let names = fixture.request(&format!("CONSUMER.NAMES.{STREAM}"), first_page()).await;
    assert_eq!(names["consumers"], json!([CONTROLLER]));
    let report = fixture.request(&format!("CONSUMER.LIST.{STREAM}"), first_page()).await;
    assert_eq!(report["consumers"][0]["name"], CONTROLLER, "{report}");

    for (name, filter) in [("stream_pager_1", ">"), ("stream_pager_2", GROUP_SUBJECTS)] {
        let config = json!({
            "name": name, "durable_name": name, "filter_subject": filter, "deliver_policy": "all", "ack_policy": "explicit",
            "inactive_threshold": 3_600_000_000_000_u64, "mem_storage": true, "num_replicas": 1,
        });
        let create = json!({ "stream_name": STREAM, "config": config });
        let created = fixture
            .request(&format!("CONSUMER.CREATE.{STREAM}.{name}.{filter}"), create)
            .await;
        assert_eq!(created["num_pending"], 1, "{created}");
        let (inbox, fetch) = (cli.new_inbox(), format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{name}"));
        let mut page = cli.subscribe(inbox.clone()).await.unwrap();
        let batch = json!({ "batch": 10, "no_wait": true }).to_string();
        cli.publish_with_reply(fetch, inbox, batch.into()).await.unwrap();
        let message = next(&mut page).await;
        assert_eq!(message.subject.as_str(), subject);
        // The server answers an acknowledgement that has a reply subject.
        cli.request(message.reply.unwrap(), "+ACK".into()).await.unwrap();
        let deleted = fixture
            .request(&format!("CONSUMER.DELETE.{STREAM}.{name}"), Value::Null)
            .await;
        assert_eq!(deleted["success"], true, "{deleted}");
    }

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

/// The read-only user's requests to update, delete, advance or pause a controller's consumer, or to remove a message, are refused.
#[tokio::test(flavor = "multi_thread")]
async fn the_reader_is_refused_changes_to_a_controllers_consumer() {
    let fixture = Fixture::start("nats-reader", nats_permissions()).await;
    let before = fixture.consumer(CONTROLLER).await["config"].clone();
    assert_eq!(before["name"], CONTROLLER);
    let update = |name: Option<&str>, durable: Option<&str>| {
        let mut config = before.clone();
        (config["name"], config["durable_name"]) = (name.into(), durable.into());
        config["max_ack_pending"] = 1.into();
        json!({ "stream_name": STREAM, "config": config })
    };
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
        format!("$JS.API.CONSUMER.CREATE.{STREAM}.{CONTROLLER}.{GROUP_SUBJECTS}"),
        format!("$JS.ACK.{STREAM}.{CONTROLLER}.1.1.1.1.0"),
        format!("$JS.ACK._.hash.{STREAM}.{CONTROLLER}.1.1.1.1.0"),
        format!("$JS.API.STREAM.PURGE.{STREAM}"),
        format!("$JS.API.STREAM.MSG.DELETE.{STREAM}"),
    ];
    for subject in of_controller.iter().chain(&others) {
        let request = update(Some(CONTROLLER), None).to_string();
        let refusal = publish_rejection(&fixture.lab, part(READER), subject, request.as_bytes()).await;
        assert!(
            refusal.is_some_and(|text| text.contains("Permissions Violation")),
            "{subject}"
        );
    }
    // Permissions apply to the subject alone, so the server must not prefer a name in the request.
    let (own, theirs) = (Some("own"), Some(CONTROLLER));
    for (name, durable) in [
        (theirs, None),
        (None, theirs),
        (theirs, theirs),
        (own, theirs),
        (theirs, own),
    ] {
        let create = format!("CONSUMER.CREATE.{STREAM}.own");
        let reply = fixture.request(&create, update(name, durable)).await;
        assert_ne!(reply["name"], CONTROLLER, "{reply}");
    }
    assert_eq!(fixture.consumer(CONTROLLER).await["config"], before);
}

/// `runs` also works on servers that still have the permissions of release 0.3.0, which allow only unnamed consumers.
#[tokio::test(flavor = "multi_thread")]
async fn a_run_is_read_with_the_earlier_permissions() {
    let create = format!("$JS.API.CONSUMER.CREATE.{STREAM}");
    let earlier = nats_permissions().replace(&format!("\"{create}.*.>\""), &format!("\"{create}\""));
    assert_ne!(earlier, nats_permissions());
    let fixture = Fixture::start("nats-earlier", earlier).await;
    fixture.send_command().await;
    let secret = password(&fixture.lab, part(READER));
    let reader = connect_as_component(&fixture.lab, READER, secret.as_str().into()).await;
    let group = run_of("orders", 1).group;
    let history = retry_until_ok("the stream is read", || read_run(&reader, &group, None)).await;
    assert_eq!(history.len(), 1);
}
