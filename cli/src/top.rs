//! `skep top`: live usage of nodes, services and tasks.
//!
//! [`model`] holds the data from managers and nodes, [`tables`] formats it, and [`screen`] drives
//! the terminal. Without a terminal, the tables are printed once.

mod model;
mod screen;
mod tables;
#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal};
use std::time::Duration;

use skep_wire::pb;
use tokio::signal::unix::{SignalKind, signal};
use tonic::Streaming;

use self::model::Model;
use self::screen::{Keys, Screen};
use self::tables::{Order, tables};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;

/// The redraw interval, regardless of the update rate.
const DRAW_EVERY: Duration = Duration::from_secs(1);

pub(crate) async fn run(client: &Client) -> CliResult<()> {
    if io::stdout().is_terminal() && io::stdin().is_terminal() {
        return Watch::new()?.run(client).await;
    }
    let mut seen = Model::default();
    let mut usage = usage(client, false).await?;
    while let Some(message) = usage.message().await? {
        seen.add(message.usage);
    }
    seen.list(client).await?;
    let tables = tables(&seen, Order::Name);
    let texts: Vec<String> = tables.iter().map(ToString::to_string).collect();
    out::raw(texts.join("\n").as_bytes())
}

async fn usage(client: &Client, follow: bool) -> CliResult<Streaming<pb::LogsMessage>> {
    let usage = pb::UsageOf::UsageNow as i32;
    let request = pb::LogsRequest { usage, follow, ..Default::default() };
    Ok(client.logs().read(request).await?.into_inner())
}

/// An interactive session, until `q`.
struct Watch {
    screen: Screen,
    keys: Keys,
    order: Order,
    seen: Model,
}

impl Watch {
    fn new() -> CliResult<Self> {
        let screen = Screen::open()?;
        let (order, seen) = (Order::Cpu, Model::default());
        Ok(Self { screen, keys: screen::keys(), order, seen })
    }

    async fn run(mut self, client: &Client) -> CliResult<()> {
        loop {
            match self.follow(client).await {
                // Keep watching when a manager disconnects.
                Err(error) if self.seen.has_listed() => {
                    self.draw(&format!("{}; retrying", error.message))?;
                    if let Ok(key) = tokio::time::timeout(DRAW_EVERY, self.keys.recv()).await
                        && self.handle_key(key).is_none()
                    {
                        return Ok(());
                    }
                }
                ended => return ended,
            }
        }
    }

    /// Shows updates until the stream ends.
    async fn follow(&mut self, client: &Client) -> CliResult<()> {
        let ended = || CliError::new("the manager closed the connection");
        let mut usage = usage(client, true).await?;
        let mut moved = client.control().watch(pb::WatchRequest {}).await?.into_inner();
        let mut resized = signal(SignalKind::window_change())?;
        let mut tick = tokio::time::interval(DRAW_EVERY);
        let mut has_moved = true;
        loop {
            tokio::select! {
                message = usage.message() => {
                    self.seen.add(message?.ok_or_else(ended)?.usage);
                    continue;
                }
                change = moved.message() => {
                    change?.ok_or_else(ended)?;
                    has_moved = true;
                    continue;
                }
                _ = tick.tick() => {
                    if std::mem::take(&mut has_moved) {
                        self.seen.list(client).await?;
                    }
                }
                _ = resized.recv() => {}
                key = self.keys.recv() => {
                    if self.handle_key(key).is_none() {
                        return Ok(());
                    }
                }
            }
            self.draw("")?;
        }
    }

    /// Handles a key; `None` means quit.
    fn handle_key(&mut self, key: Option<u8>) -> Option<()> {
        const CTRL_C: u8 = 3;
        let key = key.filter(|key| ![b'q', CTRL_C].contains(key))?;
        if let Some(order) = Order::ALL.into_iter().find(|order| order.key() == char::from(key)) {
            self.order = order;
        }
        Some(())
    }

    fn draw(&self, trouble: &str) -> CliResult<()> {
        let (rows, columns) = self.screen.size();
        let lines = tables::page(&self.seen, self.order, trouble, rows);
        Ok(self.screen.show(&lines, columns)?)
    }
}
