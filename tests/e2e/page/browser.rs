//! Headless Chromium on a host of the lab, driven through chromedriver's WebDriver protocol.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orch_lab::lab::Host;
use orch_lab::story::stage::{SOON, contains};
use serde_json::{Value, json};
use xtask_base::cmd::Background;
use xtask_base::wait;

use super::http::Server;

const PORT: u16 = 9515;
const FLAGS: [&str; 7] = [
    "--headless",
    // Chromium's sandbox does not work for root.
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--no-proxy-server",
    // Lets every look-up of a name fail, because the page must work without the Internet.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];
/// The field in which WebDriver names an element.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
/// A script that returns the texts of the visible elements that match a selector.
const TEXTS: &str = "return [...document.querySelectorAll(arguments[0])]
    .filter(element => element.checkVisibility()).map(element => element.textContent).join('\\n')";

/// A browser with one tab. Dropping it kills chromedriver and Chromium.
pub struct Browser {
    driver: Server,
    session: String,
    _process: Background,
}

/// Sends a command to chromedriver, and returns its result.
fn command(driver: Server, path: &str, body: &Value) -> Result<Value> {
    let answer = driver.send(&format!("POST {path}"), &[], &body.to_string())?;
    let status = answer.status;
    let value = answer.json()?["value"].take();
    ensure!(status == 200, "{path} with {body}: {}", value["message"]);
    Ok(value)
}

impl Browser {
    /// Starts the browser on a host. Its files are in the host's folder.
    pub fn start(host: Host) -> Result<Self> {
        let folder = host.state().join("browser");
        fs::create_dir_all(&folder)?;
        let process = host.cmd("chromedriver")?.arg(format!("--port={PORT}"));
        let process = process.env("HOME", &folder).env("TMPDIR", &folder);
        let process = process.background()?;
        let driver = Server { host, port: PORT };
        wait::until("chromedriver to answer", SOON, || {
            driver.send("GET /status", &[], "")?.json()
        })?;
        let wishes = json!({"capabilities": {"alwaysMatch": {
            "goog:chromeOptions": {"args": FLAGS},
            "goog:loggingPrefs": {"browser": "WARNING"},
        }}});
        let session = command(driver, "/session", &wishes)?;
        let session = session["sessionId"].as_str().context("no session")?;
        Ok(Self {
            driver,
            session: format!("/session/{session}"),
            _process: process,
        })
    }

    /// Loads a URL as a new page, even if only its fragment differs from the present URL.
    pub fn open(&self, address: &str) -> Result<()> {
        self.ask("url", &json!({"url": "about:blank"}))?;
        self.ask("url", &json!({"url": address})).map(drop)
    }

    /// Clicks with the mouse on the first element that matches a CSS selector. Fails if another
    /// element covers it.
    pub fn click(&self, selector: &str) -> Result<()> {
        self.act(selector, "click", &json!({}))
    }

    /// Replaces the text of a field, with the keyboard.
    pub fn fill(&self, selector: &str, text: &str) -> Result<()> {
        // Ctrl+A, the release of Ctrl, and Backspace.
        let keys = format!("\u{e009}a\u{e000}\u{e003}{text}");
        self.act(selector, "value", &json!({ "text": keys }))
    }

    /// Saves downloads in this directory.
    pub fn download_to(&self, directory: &Path) -> Result<()> {
        let behavior = json!({"behavior": "allow", "downloadPath": directory});
        self.devtools("Browser.setDownloadBehavior", &behavior)
            .map(drop)
    }

    fn act(&self, selector: &str, action: &str, body: &Value) -> Result<()> {
        let wanted = json!({"using": "css selector", "value": selector});
        let found = self.ask("element", &wanted)?;
        let element = found[ELEMENT].as_str().context("no element")?;
        self.ask(&format!("element/{element}/{action}"), body)
            .map(drop)
    }

    /// The value of an expression of JavaScript in the page.
    pub fn value(&self, expression: &str) -> Result<Value> {
        let script = format!("return {expression}");
        self.ask("execute/sync", &json!({"script": script, "args": []}))
    }

    /// The texts of the visible elements that match a CSS selector, one on each line.
    pub fn text(&self, selector: &str) -> Result<String> {
        let call = json!({"script": TEXTS, "args": [selector]});
        let text = self.ask("execute/sync", &call)?;
        Ok(text.as_str().context("no text")?.to_owned())
    }

    /// Waits until the visible elements that match a selector have all texts in `wanted`.
    pub fn shows(&self, selector: &str, wanted: &[&str]) -> Result<()> {
        wait::until(selector, SOON, || contains(&self.text(selector)?, wanted))
    }

    /// The warnings and errors in the console since the last call.
    pub fn complaints(&self) -> Result<Vec<Value>> {
        let entries = self.ask("se/log", &json!({"type": "browser"}))?;
        Ok(serde_json::from_value(entries)?)
    }

    /// Sets the size of the screen in pixels, and its scheme of colours: `light` or `dark`.
    /// Animations are off, so that clicks and pictures do not depend on their timing.
    pub fn screen(&self, width: u64, height: u64, scheme: &str) -> Result<()> {
        let size =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", &size)?;
        let media = json!({"features": [
            {"name": "prefers-color-scheme", "value": scheme},
            {"name": "prefers-reduced-motion", "value": "reduce"},
        ]});
        self.devtools("Emulation.setEmulatedMedia", &media)
            .map(drop)
    }

    /// Saves a picture of the whole page as PNG.
    pub fn photograph(&self, file: &Path) -> Result<()> {
        let clip = self.value(
            "{x: 0, y: 0, scale: 1, width: innerWidth, height: document.querySelector('dialog') ? \
             innerHeight : document.body.scrollHeight}",
        )?;
        let whole = json!({"captureBeyondViewport": true, "clip": clip});
        let picture = self.devtools("Page.captureScreenshot", &whole)?;
        let data = picture["data"].as_str().context("no picture")?;
        Ok(fs::write(file, STANDARD.decode(data)?)?)
    }

    fn devtools(&self, name: &str, params: &Value) -> Result<Value> {
        self.ask("goog/cdp/execute", &json!({"cmd": name, "params": params}))
    }

    fn ask(&self, path: &str, body: &Value) -> Result<Value> {
        command(self.driver, &format!("{}/{path}", self.session), body)
    }
}
