//! The requests and responses between the clients and the scripted machine.

/// The largest request that the machine accepts, in bytes.
pub const LIMIT: u32 = 300_000;

/// How the machine goes about a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Respond after a delay.
    Delay = 0,
    /// Respond when it is written and synced.
    Disk = 1,
    /// Respond when a job is done.
    Work = 2,
    /// Respond, then close.
    Close = 3,
    /// Do not respond.
    Silent = 4,
}

/// A request is session (8), number (4), kind (1), then anything.
pub fn request(session: u64, number: u32, kind: Kind, payload: usize) -> Vec<u8> {
    let mut body = session.to_be_bytes().to_vec();
    body.extend(number.to_be_bytes());
    body.push(kind as u8);
    body.extend((0..payload).map(|n| (n as u64 * 31 + u64::from(number) + session) as u8));
    body
}

/// The machine's response: the request's number, then the request reversed.
pub fn response_to(request: &[u8]) -> Vec<u8> {
    let mut body = request[8..12].to_vec();
    body.extend(request.iter().rev());
    body
}

pub fn framed(body: &[u8]) -> Vec<u8> {
    let mut frame = u32::try_from(body.len())
        .expect("small")
        .to_be_bytes()
        .to_vec();
    frame.extend_from_slice(body);
    frame
}
