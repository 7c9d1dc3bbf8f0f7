//! The manual's connection examples, on the drivers that are installed.

use std::process::Stdio;
use std::time::Duration;

use bloodraven_mysql_proxy::KeyPair;
use bloodraven_types::tls::TlsMode;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::fixture::{Fixture, eventually, proxy_options, spawn_proxy_on};

const MANUAL: &str = include_str!("../../../../../k8s/docs/3-applications/proxy.md");
/// Includes compiling the Go program.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

struct Example {
    heading: &'static str,
    /// A shell command that succeeds if the driver is installed.
    probe: &'static str,
    /// A shell command that ends with the name of the program's file.
    run: &'static str,
    /// Surrounds the example. For each line of input, it serves a request and prints `ok`.
    program: &'static str,
}

const PHP: &str = r#"<?php while (fgets(STDIN)) { EXAMPLE $db->query('DO 1'); $db = null; echo "ok\n"; }"#;
const EXAMPLES: [Example; 6] = [
    Example {
        heading: "PDO",
        probe: "php --ri pdo_mysql",
        run: "exec php pdo.php",
        program: PHP,
    },
    Example {
        heading: "mysqli",
        probe: "php --ri mysqli",
        run: "exec php mysqli.php",
        program: PHP,
    },
    Example {
        heading: "Rails",
        probe: "gem which active_record mysql2",
        run: "exec ruby -ractive_record -rerb -rjson -ryaml example.rb",
        program: "ActiveRecord::Base.establish_connection(YAML.load(ERB.new('EXAMPLE').result)['production'])
while gets
  ActiveRecord::Base.connection_pool.with_connection { |connection| connection.execute('DO 1') }
  $stdout.syswrite(\"ok\\n\")
end",
    },
    Example {
        heading: "Django",
        probe: "/usr/bin/python3 -c 'import django, MySQLdb'",
        run: "exec /usr/bin/python3 -u example.py",
        program: "import os, sys, django.conf, django.db
EXAMPLE
django.conf.settings.configure(DATABASES=DATABASES)
for _ in sys.stdin:
    django.db.close_old_connections()
    django.db.connection.cursor().execute('DO 1')
    print('ok')",
    },
    Example {
        heading: "Go",
        probe: "go version && test -d /usr/share/gocode/src/github.com/go-sql-driver/mysql",
        run: "GO111MODULE=off GOPATH=/usr/share/gocode exec go run example.go",
        program: r#"package main
import ("bufio"; "crypto/tls"; "crypto/x509"; "database/sql"; "log"; "os"; "time"; "github.com/go-sql-driver/mysql")
func main() {
    EXAMPLE
    for input := bufio.NewScanner(os.Stdin); input.Scan(); os.Stdout.WriteString("ok\n") {
        if _, err := db.Exec("DO 1"); err != nil { log.Fatal(err) }
    }
}"#,
    },
    Example {
        heading: "Node.js",
        probe: "node --require mysql2/promise --eval 0",
        run: "exec node example.cjs",
        program: "EXAMPLE
process.stdin.on('data', async () => {
  const connection = await checkOut();
  await connection.query('DO 1');
  connection.release();
  console.log('ok');
});",
    },
];

impl Example {
    fn start(&self, fixture: &Fixture, port: u16) -> Child {
        let section = MANUAL.split_once(&format!("## {}\n", self.heading)).unwrap().1;
        let code = section
            .split("```")
            .nth(1)
            .unwrap()
            .split_once('\n')
            .unwrap()
            .1
            // The lifetime of a connection, in seconds.
            .replace("15", "3")
            .replace("mysql-orders-proxy.shop.svc", "127.0.0.1")
            .replace("3306", &port.to_string())
            .replace("/etc/mysql-ca/", "./");
        let (directory, file) = (fixture.lab.dir(), self.run.rsplit(' ').next().unwrap());
        std::fs::write(directory.join(file), self.program.replace("EXAMPLE", &code)).unwrap();
        Command::new("sh")
            .args(["-c", self.run])
            .current_dir(directory)
            .env("DB_PASSWORD", &fixture.lab.credentials().app.password)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap()
    }
}

async fn serve_requests(applications: &mut [(&str, Child)]) {
    for (name, process) in applications {
        process.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
        let mut lines = BufReader::new(process.stdout.as_mut().unwrap()).lines();
        let line = timeout(REQUEST_TIMEOUT, lines.next_line()).await.unwrap().unwrap();
        assert_eq!(line.as_deref(), Some("ok"), "{name}");
    }
}

/// Each example connects to a proxy that requires TLS, and leaves a terminating one early and without an error.
#[tokio::test(flavor = "multi_thread")]
async fn the_examples_connect_and_survive_a_restart() {
    let is_installed = |example: &&Example| {
        std::process::Command::new("sh")
            .args(["-c", example.probe])
            .output()
            .unwrap()
            .status
            .success()
    };
    let (installed, missing): (Vec<_>, Vec<_>) = EXAMPLES.iter().partition(is_installed);
    for example in missing {
        println!("skipped: the example for {} requires its driver", example.heading);
    }
    if installed.is_empty() {
        return;
    }
    let fixture = Fixture::start("proxy-manual").await;
    // Some drivers compare an address only with the common name, and Node.js checks `localhost` in its place.
    let mut parameters = rcgen::CertificateParams::new(["127.0.0.1", "localhost"].map(str::to_owned)).unwrap();
    parameters
        .distinguished_name
        .push(rcgen::DnType::CommonName, "127.0.0.1");
    let own = rcgen::KeyPair::generate().unwrap();
    let (certificate, key) = (fixture.lab.dir().join("ca.crt"), fixture.lab.dir().join("proxy.key"));
    std::fs::write(&certificate, parameters.self_signed(&own).unwrap().pem()).unwrap();
    std::fs::write(&key, own.serialize_pem()).unwrap();
    let mut options = proxy_options(&fixture.lab);
    (options.tls.certificate, options.tls.server_mode) = (Some(KeyPair { certificate, key }), TlsMode::Required);
    // Both proxies accept from this socket, as if behind a Service.
    let service = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let old = spawn_proxy_on(service.try_clone().unwrap(), options.clone(), &fixture.route);
    let mut applications: Vec<_> = installed
        .iter()
        .map(|example| (example.heading, example.start(&fixture, old.address.port())))
        .collect();
    serve_requests(&mut applications).await;
    let _new = spawn_proxy_on(service, options, &fixture.route);
    drop(old.stop);
    eventually(async || {
        let has_ended = old.task.is_finished();
        serve_requests(&mut applications).await;
        has_ended
            .then_some(())
            .ok_or_else(|| "the old proxy still has sessions".to_owned())
    })
    .await;
}
