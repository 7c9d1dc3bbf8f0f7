//! Drives one page of headless Chromium through the DevTools protocol, over a pipe.

use std::path::Path;
use std::process::Stdio;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bloodraven_stack::lab::Wait;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Split};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::{POLL_INTERVAL, TIMEOUT, TestResult};

const WIDE: u64 = 1240;
const NARROW: u64 = 375;
const HEIGHT: u64 = 700;

pub(crate) struct Browser {
    process: Child,
    commands: ChildStdin,
    messages: Split<BufReader<ChildStdout>>,
    last_id: u64,
    session: Value,
    _profile: TempDir,
}

impl Browser {
    pub(crate) async fn start() -> TestResult<Self> {
        let program = std::env::var_os("BLOODRAVEN_CHROME").ok_or("BLOODRAVEN_CHROME is not set")?;
        let profile = tempfile::tempdir()?;
        // Chromium expects the pipe on file descriptors 3 and 4. Its sandbox does not start as root. It can reach
        // nothing but loopback, which also proves that the console works offline.
        let mut process = Command::new("sh")
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >&2"#])
            .arg(program)
            .args([
                "--headless",
                "--remote-debugging-pipe",
                "--no-sandbox",
                "--disable-gpu",
                "--disable-dev-shm-usage",
            ])
            .args([
                "--hide-scrollbars",
                "--log-level=3",
                "--disable-background-networking",
                "--no-proxy-server",
            ])
            .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg("about:blank")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut browser = Self {
            commands: process.stdin.take().ok_or("no stdin")?,
            messages: BufReader::new(process.stdout.take().ok_or("no stdout")?).split(0),
            process,
            last_id: 0,
            session: json!(""),
            _profile: profile,
        };
        let target = browser
            .call("Target.createTarget", json!({ "url": "about:blank" }))
            .await?;
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        browser.session = browser.call("Target.attachToTarget", attach).await?["sessionId"].take();
        browser.call("Runtime.enable", json!({})).await?;
        browser.resize(WIDE, HEIGHT).await?;
        Ok(browser)
    }

    /// Lets Chromium exit before its profile is removed.
    pub(crate) async fn close(mut self) -> TestResult {
        drop(self.commands);
        tokio::time::timeout(TIMEOUT, self.process.wait()).await??;
        Ok(())
    }

    /// Sends a command and returns its result. Fails if the page has thrown an exception.
    async fn call(&mut self, method: &str, params: Value) -> TestResult<Value> {
        self.last_id += 1;
        let command = json!({ "id": self.last_id, "sessionId": self.session, "method": method, "params": params });
        self.commands.write_all(format!("{command}\0").as_bytes()).await?;
        loop {
            let message = tokio::time::timeout(TIMEOUT, self.messages.next_segment()).await??;
            let mut message: Value = serde_json::from_slice(&message.ok_or("the browser has exited")?)?;
            let has_thrown =
                message["method"] == "Runtime.exceptionThrown" || !message["result"]["exceptionDetails"].is_null();
            if has_thrown || !message["error"].is_null() {
                return Err(format!("{command}: {message}").into());
            }
            if message["id"] == self.last_id {
                return Ok(message["result"].take());
            }
        }
    }

    pub(crate) async fn open(&mut self, url: &str) -> TestResult {
        self.call("Page.navigate", json!({ "url": url })).await.map(drop)
    }

    pub(crate) async fn evaluate(&mut self, script: &str) -> TestResult<Value> {
        let params = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        Ok(self.call("Runtime.evaluate", params).await?["result"]["value"].take())
    }

    /// Waits until a script returns true.
    pub(crate) async fn wait_until(&mut self, script: &str) -> TestResult {
        let wait = Wait::new(script, TIMEOUT).every(POLL_INTERVAL);
        while self.evaluate(script).await? != true {
            if let Err(timeout) = wait.retry().await {
                let page = self.evaluate("document.body.innerText").await?;
                return Err(timeout.with_last(page).into());
            }
        }
        Ok(())
    }

    /// Waits until the first element that matches shows all the texts.
    pub(crate) async fn wait_for_text(&mut self, selector: &str, texts: &[&str]) -> TestResult {
        let shown = format!(r"document.querySelector({selector:?})?.innerText.replace(/\s+/g, ' ')");
        self.wait_until(&format!("{texts:?}.every(text => {shown}.includes(text))"))
            .await
    }

    /// Activates a control with the keyboard, as soon as it accepts the focus.
    pub(crate) async fn press(&mut self, selector: &str) -> TestResult {
        let control = format!("document.querySelector({selector:?})");
        self.wait_until(&format!("{control}?.focus(), document.activeElement === {control}"))
            .await?;
        for kind in ["keyDown", "keyUp"] {
            let key = json!({ "type": kind, "key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13 });
            self.call("Input.dispatchKeyEvent", key).await?;
        }
        Ok(())
    }

    /// Asserts that the page fits a narrow and a wide window. Saves screenshots if `BLOODRAVEN_SCREENSHOTS` names a
    /// directory.
    pub(crate) async fn check_layout(&mut self, name: &str) -> TestResult {
        for width in [NARROW, WIDE] {
            self.resize(width, HEIGHT).await?;
            assert_eq!(
                self.evaluate("document.documentElement.scrollWidth").await?,
                width,
                "{name}"
            );
            let Some(directory) = std::env::var_os("BLOODRAVEN_SCREENSHOTS") else {
                continue;
            };
            let height = self.evaluate("document.documentElement.scrollHeight").await?;
            self.resize(width, height.as_u64().ok_or("no height")?).await?;
            for scheme in ["dark", "light"] {
                let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
                self.call("Emulation.setEmulatedMedia", media).await?;
                let image = self.call("Page.captureScreenshot", json!({})).await?;
                let image = BASE64_STANDARD.decode(image["data"].as_str().ok_or("no image")?)?;
                std::fs::write(
                    Path::new(&directory).join(format!("{name}-{width}-{scheme}.png")),
                    image,
                )?;
            }
        }
        Ok(())
    }

    async fn resize(&mut self, width: u64, height: u64) -> TestResult {
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", metrics).await.map(drop)
    }
}
