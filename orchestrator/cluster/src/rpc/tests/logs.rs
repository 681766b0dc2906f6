//! Logs on their way from a node through the leader to a reader.

use futures_util::{StreamExt as _, stream};
use orch_core::objects::task::ContainerStatus;
use orch_core::store::ObjectKey;
use orch_proto::{LogLine, LogOptions, LogRequest, LogText, ReadLogsRequest};

use super::sessions::{link_config, web};
use super::*;
use crate::rpc::control::Control;
use crate::rpc::log_reader::LogStream;
use orchd_link::client::dispatcher;
use orchd_link::log_block::{self, LogPosition};
use orchd_link::session::Link;

/// Eight times what an HTTP/2 connection takes if each is a message of its own and nothing is read.
const LINES: u32 = 20_000;
/// A line near the end.
const LATE: u32 = LINES - 5000;
/// Lines that the node sends in one message.
const BLOCK: u32 = 505;

/// A cluster with one task, whose log has [`LINES`] lines. Several follow at the same time.
struct Cluster {
    server: Server,
    /// The manager's host, which also runs the task.
    node: Link,
    task: TaskId,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The time and the text of a line.
fn line(number: u32) -> LogText {
    // Always 10 lines have the same time, as the parts of a long line do.
    let time = jiff::Timestamp::from_nanosecond(i128::from(number / 10 + 1)).unwrap();
    LogText {
        time: time.to_string(),
        text: format!("{number}\n").into(),
        ..LogText::default()
    }
}

/// The number of the first line that a request wants.
fn first_wanted(request: &LogRequest) -> u32 {
    let options = request.options.clone().unwrap_or_default();
    match u32::try_from(options.since).unwrap() {
        0 => 0,
        since => (since - 1) * 10 + options.skip,
    }
}

fn blocks(first: u32) -> impl Iterator<Item = LogLine> + Send {
    let begins = (first..LINES).step_by(BLOCK as usize);
    begins.map(|begin| {
        let end = LINES.min(begin + BLOCK);
        let position = LogPosition {
            time: u64::from((end - 1) / 10 + 1),
            lines: (end - 1) % 10 + 1,
        };
        log_block::pack((begin..end).map(line).collect(), position)
    })
}

impl Cluster {
    async fn start() -> Self {
        // On a busy machine, a debug build that sends and reads all these lines may not answer a
        // probe within the second that users' own tick allows.
        let root = new_root(SystemTime::now()).unwrap();
        let digest = RootCertificate::from_pem(&root.certificate_pem)
            .unwrap()
            .digest();
        let tick = Duration::from_millis(250);
        let manager = TestManager::ticking(tick, root.clone(), new_tokens(digest)).await;
        let credentials = lasting(member(&root, MANAGER, Role::Manager));
        let server = Server::of(TABLE, manager, root, credentials).await;
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let manager = member(&server.root, MANAGER, Role::Manager);
        let moved = LinkConfig {
            address: server.address,
            tick,
            ..link_config(manager, server.address)
        };
        let mut link = session::open(moved, &tasks, &stop);
        let handle = server.manager.handle.clone();
        let found = |_: &State| handle.leader() == Some(server.address);
        server.manager.wait_for(found).await;
        handle
            .write(|tx| control::create_service(tx, web()))
            .await
            .unwrap();
        let has_task = |a: &Option<Assignment>| a.as_ref().is_some_and(|a| !a.tasks.is_empty());
        let assigned = link.node.assignments.wait_for(has_task);
        let assigned = tokio::time::timeout(PATIENCE, assigned).await.unwrap();
        let assigned = assigned.unwrap();
        let task = assigned.as_ref().unwrap().tasks[0].id.clone();
        drop(assigned);
        let status = TaskStatus {
            container: Some(ContainerStatus {
                id: "c".to_owned(),
                ..ContainerStatus::default()
            }),
            ..TaskStatus::new(TaskState::Running, Timestamp::default(), "")
        };
        let id = task.clone();
        let report = TaskReport { id, status };
        link.node.reports.send(report).await.unwrap();
        let runs = |state: &State| state.task(&task).unwrap().status.container.is_some();
        server.manager.wait_for(runs).await;
        Self {
            server,
            node: link,
            task,
            tasks,
            stop,
        }
    }

    /// Answers requests for logs with what `answer` does.
    fn serve<F: Future<Output = ()> + Send + 'static>(
        &self,
        answer: impl Fn(ManagerClient, LogRequest) -> F + Send + 'static,
    ) {
        let client = self.node.client.clone();
        let serving = async move {
            let mut requests = client.log_requests().await.unwrap();
            while let Some(request) = requests.next().await {
                tokio::spawn(answer(client.clone(), request));
            }
        };
        let stopped = self.stop.clone().run_until_cancelled_owned(serving);
        self.tasks.spawn(stopped);
    }

    /// Reads the log from a line on.
    async fn read(&self, first: u32) -> LogStream {
        let credentials = lasting(member(&self.server.root, MANAGER, Role::Manager));
        let control = Control::new(self.server.manager.handle.clone(), credentials);
        let wanted = ReadLogsRequest {
            task_id: self.task.to_string(),
            options: Some(LogOptions {
                since: u64::from(first / 10 + 1),
                ..LogOptions::default()
            }),
            ..ReadLogsRequest::default()
        };
        control.logs(wanted).await.unwrap()
    }
}

/// Reads a log from a line to its end, and checks that each comes once.
async fn check(log: LogStream, first: u32) {
    let mut next = first;
    let reading = log.for_each(|lines| {
        for text in lines.unwrap().lines {
            assert_eq!(text.text, format!("{next}\n"));
            next += 1;
        }
        std::future::ready(())
    });
    tokio::time::timeout(PATIENCE, reading).await.unwrap();
    assert_eq!(next, LINES);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_reader_of_a_container_log_gets_every_line_and_delays_no_other_reader() {
    let cluster = Cluster::start().await;
    cluster.serve(|client, request| async move {
        let lines = blocks(first_wanted(&request)).chain([log_block::last()]);
        let first = stream::iter([log_block::first(request.id)]);
        let lines = first.chain(stream::iter(lines));
        client.send_log(lines).await.unwrap();
    });
    let slow = cluster.read(0).await;
    let others = (0..10).map(async |_| check(cluster.read(0).await, 0).await);
    tokio::select! {
        _ = futures_util::future::join_all(others) => {}
        () = disconnected(&cluster.node.client) => panic!("the node has lost its session"),
    }
    check(slow, 0).await;
    cluster.stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_log_of_an_older_node_does_not_end_the_session_on_the_same_connection() {
    let cluster = Cluster::start().await;
    cluster.serve(|client, request| async move {
        // It sends single lines, on the connection of its session.
        let lines = (first_wanted(&request)..LINES)
            .map(line)
            .map(|line| LogLine {
                time: line.time,
                text: line.text.into(),
                ..LogLine::default()
            });
        let first = LogLine {
            request: request.id,
            ..LogLine::default()
        };
        let lines = stream::iter([first]).chain(stream::iter(lines));
        let connected = client.connections().borrow().clone().unwrap();
        drop(dispatcher(connected.channel).send_log(lines).await);
    });
    let slow = cluster.read(0).await;
    tokio::select! {
        () = check(cluster.read(LATE).await, LATE) => {}
        () = disconnected(&cluster.node.client) => panic!("the node has lost its session"),
    }
    check(slow, 0).await;
    cluster.stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_container_log_continues_at_the_next_line() {
    let cluster = Cluster::start().await;
    cluster.serve(|client, request| async move {
        // Each answer breaks off after seven blocks, in the middle of lines with the same time: it
        // has no last message.
        let first = first_wanted(&request);
        let mut lines = vec![log_block::first(request.id)];
        lines.extend(blocks(first).take(7));
        client.send_log(stream::iter(lines)).await.unwrap();
    });
    let log = cluster.read(0).await;
    let mut next = 0;
    let mut log = log.take_while(|lines| {
        let first = lines.as_ref().unwrap().lines[0].text.clone();
        std::future::ready(first != format!("{}\n", 35 * BLOCK))
    });
    while let Some(lines) = log.next().await {
        for text in lines.unwrap().lines {
            assert_eq!(text.text, format!("{next}\n"));
            next += 1;
        }
    }
    assert_eq!(next, 35 * BLOCK);
    cluster.stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn log_of_a_task_that_is_removed_too_early_ends_with_an_error() {
    let cluster = Cluster::start().await;
    let (cut, breaks) = watch::channel(false);
    cluster.serve(move |client, request| {
        let cut = cut.clone();
        async move {
            // The first answer breaks off after a block, the others before their first line.
            let is_first = !cut.send_replace(true);
            let mut lines = vec![log_block::first(request.id)];
            lines.extend(blocks(0).take(usize::from(is_first)));
            client.send_log(stream::iter(lines)).await.unwrap();
        }
    });
    let mut log = cluster.read(0).await;
    let block = log.next().await.unwrap().unwrap();
    assert_eq!(block.lines.len(), BLOCK as usize);
    breaks.clone().wait_for(|cut| *cut).await.unwrap();
    let task = cluster.task.clone();
    let removed = cluster.server.manager.handle.write(move |tx| {
        tx.remove(ObjectKey::Task(task));
        Ok::<_, control::ControlError>(())
    });
    removed.await.unwrap();
    let last = tokio::time::timeout(PATIENCE, log.next()).await.unwrap();
    let error = last.unwrap().unwrap_err().to_string();
    assert!(error.contains(cluster.task.as_str()), "{error}");
    assert!(error.contains("is missing"), "{error}");
    cluster.stop.cancel();
}
