//! Who watches over the leases of this host: `quorate-watchdog`, a process of its own (crate `watchdog`, docs/adr/0022). hostd asks it on a socket, and
//! stays connected: whatever it says becomes a fact of this host, and where the log still says otherwise, no guest starts or goes on.

pub mod suspension;

use std::path::PathBuf;
use std::time::Duration;

use consensus::tasks;
use statemachine::command::HostFacts;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use watchdog::Word;

const ASK_AGAIN: Duration = Duration::from_secs(1);
/// One that runs answers at once. Where there is none, or it loads a driver yet, guests with a lease must not wait for it.
const ANSWERS_WITHIN: Duration = Duration::from_millis(500);

fn nobody(why: impl std::fmt::Display) -> Word {
    Word::Unarmed { why: format!("quorate-watchdog does not answer ({why}); `systemctl start quorate-watchdog`") }
}

/// Follows what it says until `cancel`. Returns when it has answered, or does not.
pub async fn follow(socket: PathBuf, cancel: CancellationToken) -> watch::Receiver<Word> {
    let (tell, mut word) = watch::channel(nobody("not yet"));
    tasks::spawn("watchdog-client", &cancel, async move {
        loop {
            let ended = match UnixStream::connect(&socket).await {
                Ok(stream) => listen(stream, &tell).await,
                Err(error) => error.to_string(),
            };
            let word = nobody(ended);
            tell.send_if_modified(|known| {
                let was_armed = matches!(known, Word::Armed { .. });
                if was_armed {
                    tracing::error!("nobody watches over this host's leases any more");
                }
                *known = word;
                true
            });
            tokio::time::sleep(ASK_AGAIN).await;
        }
    });
    let is_armed = |word: &Word| matches!(word, Word::Armed { .. });
    let _ = tokio::time::timeout(ANSWERS_WITHIN, word.wait_for(is_armed)).await;
    word
}

async fn listen(stream: UnixStream, tell: &watch::Sender<Word>) -> String {
    let mut lines = BufReader::new(stream).lines();
    loop {
        match lines.next_line().await {
            Ok(Some(line)) => match serde_json::from_str(&line) {
                Ok(word) => drop(tell.send_replace(word)),
                Err(error) => return error.to_string(),
            },
            Ok(None) => return "it has ended".to_owned(),
            Err(error) => return error.to_string(),
        }
    }
}

pub fn timeout_ms(word: &Word) -> Option<u32> {
    match word {
        Word::Armed { timeout_ms, .. } => Some(*timeout_ms),
        Word::Unarmed { .. } => None,
    }
}

/// Keeps the facts of this host true, as long as anybody wants them.
pub async fn keep(mut word: watch::Receiver<Word>, facts: watch::Sender<HostFacts>) {
    loop {
        let timeout_ms = timeout_ms(&word.borrow_and_update());
        facts.send_if_modified(|facts| std::mem::replace(&mut facts.watchdog_timeout_ms, timeout_ms) != timeout_ms);
        tokio::select! {
            changed = word.changed() => if changed.is_err() { break },
            () = facts.closed() => return,
        }
    }
    facts.closed().await;
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::UnixListener;

    use super::*;
    use crate::test_site;

    #[tokio::test]
    async fn what_the_watchdog_says_is_a_fact_of_the_host_until_it_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("watchdog.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let speaks = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let word = Word::Armed { device: "/dev/watchdog0".into(), timeout_ms: 10_000 };
            stream.write_all(&[serde_json::to_vec(&word).unwrap(), b"\n".to_vec()].concat()).await.unwrap();
            stream
        });
        let cancel = CancellationToken::new();
        let word = follow(socket, cancel.clone()).await;
        assert_eq!(timeout_ms(&word.borrow()), Some(10_000));
        let (sender, mut facts) = watch::channel(test_site::facts(test_site::boot(1)));
        tokio::spawn(keep(word, sender));
        let mut reaches = async |timeout_ms| {
            let is_so = |facts: &HostFacts| facts.watchdog_timeout_ms == timeout_ms;
            tokio::time::timeout(Duration::from_secs(30), facts.wait_for(is_so))
                .await
                .expect("in time")
                .map(drop)
                .unwrap();
        };
        reaches(Some(10_000)).await;
        drop(speaks.await.unwrap());
        reaches(None).await;
        cancel.cancel();
    }
}
