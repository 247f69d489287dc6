//! Tests that the calls that take a closure compile and run inside `tokio::spawn`, even if the closure borrows.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorlock::{Client, Error, Guard, Result, Ticket};
use tokio::task::yield_now;

use crate::quorum::slow_nodes::Servers;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Borrows `log` across an await, and adds `entry` to it.
async fn record(log: &mut Vec<String>, entry: &str) -> Result<()> {
    yield_now().await;
    log.push(entry.to_owned());
    Ok(())
}

/// Runs `calls` as a task, and returns its log.
async fn spawn<F>(calls: impl FnOnce(Client, Vec<String>) -> F) -> Vec<String>
where
    F: Future<Output = Result<Vec<String>>> + Send + 'static,
{
    let task = tokio::spawn(calls(Servers::start().healthy_client(), Vec::new()));
    task.await.expect("no panic").expect("no faults")
}

#[tokio::test(start_paused = true)]
async fn using_and_run_accept_borrowing_closures_in_a_spawned_task() {
    let log = spawn(|client, mut log| async move {
        let (mutex, once) = (client.mutex("mutex"), client.once("once", DAY));
        let work = async |guard: &Guard| record(&mut log, guard.resource()).await;
        mutex.using((), work).await??;
        once.run((), async |guard| record(&mut log, guard.resource()).await)
            .await?;
        Ok(log)
    });
    assert_eq!(log.await, ["mutex", "once"]);
}

#[tokio::test(start_paused = true)]
async fn publish_and_handle_accept_borrowing_closures_in_a_spawned_task() {
    let log = spawn(|client, mut log| async move {
        let (mutex, once) = (client.mutex("mutex"), client.once("once", DAY));
        let mut queue = Vec::new();
        let send = async |ticket: Ticket| record(&mut queue, &ticket.encode()).await;
        mutex.publish((), send).await?;
        let send = async |ticket: Ticket| record(&mut queue, &ticket.encode()).await;
        once.publish((), send).await?;
        let guard = client.mutex("guard").acquire(()).await?;
        let send = async |ticket: Ticket| record(&mut queue, &ticket.encode()).await;
        guard.publish((), send).await?;
        for message in &queue {
            let work = async |guard: &Guard| record(&mut log, guard.resource()).await;
            client.handle(&Ticket::decode(message)?, (), work).await?;
        }
        Ok(log)
    });
    assert_eq!(log.await, ["mutex", "once", "guard"]);
}

#[tokio::test(start_paused = true)]
async fn publish_many_accepts_borrowed_jobs_and_a_borrowing_closure_in_a_spawned_task() {
    let log = spawn(|client, mut names| async move {
        names.push("first".to_owned());
        let broker = String::from("broker");
        let jobs = names.iter().map(|name| (client.once(name, DAY), name));
        let results = client.publish_many(jobs, (), |_, name| {
            let broker = &broker;
            async move {
                yield_now().await;
                Ok::<_, Error>(format!("{broker} {name}"))
            }
        });
        Ok(vec![format!("{:?}", results.await?)])
    });
    assert_eq!(log.await, [r#"[Published("broker first")]"#]);
}

#[tokio::test(start_paused = true)]
async fn publish_many_accepts_an_async_closure_in_a_spawned_task() {
    let log = spawn(|client, _| async move {
        let broker = String::from("broker");
        let jobs = [(client.once("first", DAY), 1)];
        let send = async |_: Ticket, id: u32| Ok::<_, Error>(format!("{broker} {id}"));
        let results = client.publish_many(jobs, (), send).await?;
        Ok(vec![format!("{results:?}")])
    });
    assert_eq!(log.await, [r#"[Published("broker 1")]"#]);
}

#[tokio::test(start_paused = true)]
async fn schedule_methods_accept_borrowing_closures_in_a_spawned_task() {
    let log = spawn(|client, mut log| async move {
        let (report, entry) = (
            client.schedule("report").window(DAY),
            String::from("resumed"),
        );
        // Dropping the guard leaves the firing unfinished.
        drop(report.firing(None)?.begin(()).await?);
        let resuming = report.resume((), async move |_, _| record(&mut vec![], &entry).await);
        assert_eq!(resuming.await?, 1);
        let audit = client.schedule("audit").window(DAY);
        drop(audit.firing(None)?.begin(()).await?);
        for firing in audit.unfinished(()).await? {
            let work = async |_: &Guard, _| record(&mut log, "unfinished").await;
            audit.run(Some(firing.due()), (), work).await?;
        }
        report
            .run_now((), async |_, _| record(&mut log, "now").await)
            .await?;
        let other = client.schedule("other").window(DAY);
        other
            .run(None, (), async |_, _| record(&mut log, "due").await)
            .await?;
        Ok(log)
    });
    assert_eq!(log.await, ["unfinished", "now", "due"]);
}

#[tokio::test(start_paused = true)]
async fn resume_accepts_a_closure_that_does_not_implement_send() {
    let report = Servers::start()
        .healthy_client()
        .schedule("report")
        .window(DAY);
    drop(report.firing(None).unwrap().begin(()).await.unwrap());
    let runs = Rc::new(Cell::new(0));
    let resuming = report.resume((), async |guard, _| {
        runs.set(runs.get() + 1);
        guard.check()
    });
    assert_eq!((resuming.await.unwrap(), runs.get()), (1, 1));
}
