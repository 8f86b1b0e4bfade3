//! The clients of the scripted machine, which send requests in odd chunks and check each response.

use std::time::Duration;

use madsim::rand::{Rng, thread_rng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use trialog_net::frame_memory;

use crate::hosts::{PORT, SERVER};
use crate::ledger::{Shared, lock};
use crate::protocol::{Kind, LIMIT, framed, request, response_to};

const SESSIONS: u32 = 20;
/// A session that makes no progress for so long is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// Runs sessions until enough are complete. Returns the counts of complete and interrupted ones.
pub async fn client(number: u8, shared: Shared) -> Result<(u32, u32), String> {
    let (mut complete, mut interrupted) = (0, 0);
    let mut nth = 0;
    while complete < SESSIONS {
        nth += 1;
        let name = u64::from(number) << 32 | nth;
        let outcome = match nth % 5 {
            0 => leaver(number, name, &shared).await,
            _ => session(number, name, &shared).await,
        };
        match outcome {
            Ok(Outcome::Complete) => complete += 1,
            Ok(Outcome::Interrupted) => {
                interrupted += 1;
                sleep(Duration::from_millis(50)).await;
            }
            Err(what) => return Err(format!("client {number}, session {nth}: {what}")),
        }
        sleep(Duration::from_millis(thread_rng().gen_range(0..300))).await;
    }
    Ok((complete, interrupted))
}

/// How a session ended.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// As the client intended.
    Complete,
    /// The server ended meanwhile.
    Interrupted,
}

/// One connection: sends requests in odd chunks, and checks each response.
async fn session(client: u8, session: u64, shared: &Shared) -> Result<Outcome, String> {
    let before = lock(shared).excuses(client);
    let clogs_before = lock(shared).uplink_clogs[usize::from(client)];
    let Ok(Ok(stream)) = timeout(Duration::from_secs(5), TcpStream::connect((SERVER, PORT))).await
    else {
        return Ok(Outcome::Interrupted);
    };
    let requests: Vec<Vec<u8>> = {
        let mut rng = thread_rng();
        let count = rng.gen_range(1..30);
        let closes = rng.gen_bool(0.3);
        (0..count)
            .map(|n| {
                let kind = match rng.gen_range(0..3) {
                    _ if closes && n + 1 == count => Kind::Close,
                    0 => Kind::Delay,
                    1 => Kind::Disk,
                    _ => Kind::Work,
                };
                let payload = match rng.gen_range(0..20) {
                    0 => rng.gen_range(60_000..200_000),
                    1..=3 => rng.gen_range(500..9_000),
                    // With its head just below or above what needs no place in memory.
                    4 => frame_memory::FREE - 13 - 6 + rng.gen_range(0..12),
                    _ => rng.gen_range(0..100),
                };
                request(session, n, kind, payload)
            })
            .collect()
    };
    let closes = requests
        .last()
        .is_some_and(|last| last[12] == Kind::Close as u8);
    // A client that dies in the middle of a frame, and one that sends what is not allowed, take nothing with them.
    let (dies, greedy) = {
        let mut rng = thread_rng();
        (rng.gen_bool(0.1), rng.gen_bool(0.1) && !closes)
    };
    let mut bytes: Vec<u8> = requests.iter().flat_map(|body| framed(body)).collect();
    if dies {
        bytes.truncate(thread_rng().gen_range(0..bytes.len()));
    } else if closes {
        // A request after the one that closes must get no response.
        bytes.extend(framed(&request(session, 999, Kind::Delay, 10)));
    } else if greedy {
        bytes.extend((LIMIT + 1).to_be_bytes());
    }
    let (mut reading, mut writing) = tokio::io::split(stream);
    let send = async {
        for chunk in odd_chunks(&bytes) {
            if writing.write_all(chunk).await.is_err() || writing.flush().await.is_err() {
                break;
            }
            if thread_rng().gen_bool(0.3) {
                sleep(Duration::from_micros(thread_rng().gen_range(0..8_000))).await;
            }
        }
    };
    let receive = async {
        let (mut got, mut responses) = (Vec::new(), Vec::new());
        let mut chunk = vec![0; 65_536];
        let eof = loop {
            if responses.len() == requests.len() && !closes && !greedy {
                break false;
            }
            match reading.read(&mut chunk).await {
                Ok(0) | Err(_) => break true,
                Ok(n) => got.extend_from_slice(&chunk[..n]),
            }
            while let Some(length) = got.first_chunk::<4>() {
                let length = u32::from_be_bytes(*length) as usize;
                if length > LIMIT as usize + 100 {
                    return Err(format!("an answer of {length} bytes"));
                }
                if got.len() < 4 + length {
                    break;
                }
                responses.push(got[4..4 + length].to_vec());
                got.drain(..4 + length);
            }
        };
        Ok((responses, got, eof))
    };
    if dies {
        send.await;
        return Ok(Outcome::Complete);
    }
    let both = async { tokio::join!(send, receive).1 };
    let (responses, left_over, eof) = match timeout(STUCK_AFTER, both).await {
        Ok(received) => received?,
        Err(_) if lock(shared).excuses(client) == before => return Err("no progress".into()),
        Err(_) => return Ok(Outcome::Interrupted),
    };
    for (n, got) in responses.iter().enumerate() {
        match requests.get(n) {
            None => {
                return Err(format!(
                    "answer {n}, and there were {} requests",
                    requests.len()
                ));
            }
            Some(request) if response_to(request) != *got => {
                return Err(format!(
                    "answer {n} is not that of request {n}: it has {} bytes",
                    got.len()
                ));
            }
            Some(_) => {}
        }
    }
    let interrupted = eof && responses.len() < requests.len();
    let after = lock(shared).excuses(client);
    let ended_meanwhile = after != before || lock(shared).stopping;
    // `frame_memory` closes a connection that stalls inside a large frame while others wait for memory.
    let stalled = lock(shared).uplink_clogs[usize::from(client)] > clogs_before
        && requests[responses.len()..]
            .iter()
            .any(|request| request.len() > frame_memory::FREE);
    // The server closes such a connection at once, also during a stop.
    let is_at_fault = greedy || stalled;
    if interrupted && ended_meanwhile && after.1 == before.1 && !is_at_fault {
        // A graceful stop interrupted it: every response that was sent must have arrived.
        let responded = lock(shared)
            .responded
            .get(&session)
            .copied()
            .unwrap_or_default();
        if responses.len() != responded as usize {
            return Err(format!(
                "{} answers arrived, and {responded} had been given before the stop",
                responses.len()
            ));
        }
    }
    if interrupted && !ended_meanwhile && !is_at_fault {
        return Err(format!(
            "closed after {} of {} answers",
            responses.len(),
            requests.len()
        ));
    }
    // A large response is sent in parts, so the close that loses a response may also shorten it.
    let next_response = (requests.get(responses.len()))
        .filter(|_| interrupted)
        .map(|request| framed(&response_to(request)));
    if !next_response.unwrap_or_default().starts_with(&left_over) {
        return Err(format!(
            "{} bytes after the last response do not begin the next",
            left_over.len()
        ));
    }
    Ok(if interrupted {
        Outcome::Interrupted
    } else {
        Outcome::Complete
    })
}

/// A client that needs no responses and disconnects when it has sent everything. All of it must arrive.
async fn leaver(client: u8, session: u64, shared: &Shared) -> Result<Outcome, String> {
    let before = lock(shared).excuses(client);
    let connect = timeout(Duration::from_secs(5), TcpStream::connect((SERVER, PORT)));
    let Ok(Ok(mut stream)) = connect.await else {
        return Ok(Outcome::Interrupted);
    };
    let count = thread_rng().gen_range(1..30);
    let requests = (0..count).map(|n| request(session, n, Kind::Silent, n as usize * 7));
    let bytes: Vec<u8> = requests.flat_map(|body| framed(&body)).collect();
    // All at once is there before the server can pause it.
    let chunks = match thread_rng().gen_bool(0.5) {
        true => vec![bytes.as_slice()],
        false => odd_chunks(&bytes),
    };
    for chunk in chunks {
        if stream.write_all(chunk).await.is_err() || stream.flush().await.is_err() {
            break;
        }
    }
    drop(stream);
    let end = tokio::time::Instant::now() + STUCK_AFTER;
    loop {
        let (arrived, left, excuses) = {
            let ledger = lock(shared);
            let arrived = ledger.arrived.get(&session).copied();
            let left = ledger.left.contains(&session);
            (arrived.unwrap_or_default(), left, ledger.excuses(client))
        };
        if arrived == count {
            return Ok(Outcome::Complete);
        }
        if excuses != before {
            return Ok(Outcome::Interrupted);
        }
        if left || tokio::time::Instant::now() > end {
            return Err(format!("{arrived} of {count} requests arrived"));
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// Splits at odd positions: sometimes every byte of a length arrives alone.
fn odd_chunks(bytes: &[u8]) -> Vec<&[u8]> {
    let mut rng = thread_rng();
    let (mut rest, mut chunks) = (bytes, Vec::new());
    while !rest.is_empty() {
        let most = match rng.gen_range(0..10) {
            0..=3 => 5,
            4..=6 => 2_000,
            _ => 150_000,
        };
        let (chunk, later) = rest.split_at(rest.len().min(rng.gen_range(1..=most)));
        chunks.push(chunk);
        rest = later;
    }
    chunks
}
