//! Pausing and frame memory on a real socket.

use super::*;
use crate::clock::Clock;
use crate::frame_memory::{Account, FREE, FrameLimits};
use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{self, Receiver, UnboundedSender};

const FRAME: usize = 1_000_000;
/// Far more than a reservation is kept from others.
const SOON: Duration = Duration::from_secs(5);

struct Served {
    peer: TcpStream,
    control: watch::Sender<Control>,
    inbox: Receiver<Message>,
    memory: Arc<FrameMemory>,
    out: UnboundedSender<Parts>,
}

/// A connection that is paused in the middle of a frame, which fills the memory.
async fn paused_in_a_frame() -> Served {
    let mut served = connect(Traffic::Clients).await;
    served
        .peer
        .write_u32(u32::try_from(FRAME).unwrap())
        .await
        .unwrap();
    served.peer.write_all(&[0; 2 * FREE]).await.unwrap();
    // Wait until it has its reservation.
    while served.memory.usage(&Clock::start())[0].used_bytes == 0 {
        tokio::task::yield_now().await;
    }
    served.control.send_modify(|control| control.paused = true);
    served
}

async fn connect(traffic: Traffic) -> Served {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = TcpStream::connect(listener.local_addr().unwrap());
    let (peer, accepted) = tokio::join!(peer, listener.accept());
    let (peer, (stream, _)) = (peer.unwrap(), accepted.unwrap());
    let (control, controlled) = watch::channel(Control {
        limit: u32::try_from(FRAME).unwrap(),
        paused: false,
        closing: false,
        spill_end: 0,
    });
    let (out, sending) = mpsc::unbounded_channel();
    let (sender, inbox) = mpsc::channel(8);
    let memory = Arc::new(FrameMemory::new(FrameLimits {
        client_bytes: 1,
        peer_bytes: 1,
        timeout: Duration::from_millis(100),
    }));
    let serving = serve(
        stream,
        Task {
            conn: ConnId(1),
            traffic,
            control: controlled,
            out: sending,
            inbox: sender,
            memory: memory.clone(),
            spill: None,
            receive_buffer: None,
        },
    );
    drop(tokio::spawn(serving));
    Served {
        peer,
        control,
        inbox,
        memory,
        out,
    }
}

/// Waits until another connection gets the memory.
async fn reserve(memory: &Arc<FrameMemory>) {
    let mut account = Account::new(Arc::clone(memory), Traffic::Clients);
    account.request(FRAME, &[]);
    account.changed(0, false).await;
}

#[tokio::test]
async fn a_paused_peer_does_not_keep_a_complete_frame_for_ever() {
    let mut served = paused_in_a_frame().await;
    served
        .peer
        .write_all(&vec![0; FRAME - 2 * FREE])
        .await
        .unwrap();
    let _queued = served.inbox.recv().await;
    tokio::select! {
        () = reserve(&served.memory) => panic!("the frame no longer counts"),
        message = timeout(SOON, served.inbox.recv()) => {
            assert!(matches!(message, Ok(Some(Message::Warning { .. }))), "{message:?}");
        }
    }
}

#[tokio::test]
async fn a_paused_peer_does_not_keep_its_reservation_from_others() {
    let mut served = paused_in_a_frame().await;
    let reservation = timeout(SOON, reserve(&served.memory)).await;
    assert!(reservation.is_ok(), "nothing comes of its frame");
    let message = served.inbox.recv().await;
    assert!(
        matches!(message, Some(Message::Warning { .. })),
        "{message:?}"
    );
    let message = served.inbox.recv().await;
    assert!(
        matches!(message, Some(Message::Ended { .. })),
        "{message:?}"
    );
}

#[tokio::test]
async fn a_frame_that_has_its_reservation_is_read_while_paused_and_nothing_behind_it() {
    let mut served = paused_in_a_frame().await;
    let rest = [0; FRAME - 2 * FREE];
    served.peer.write_all(&rest).await.unwrap();
    served.peer.write_all(&[0, 0, 0, 1, 7]).await.unwrap();
    let message = timeout(SOON, served.inbox.recv()).await;
    let Ok(Some(Message::Frames {
        frames,
        reservation,
        ..
    })) = message
    else {
        panic!("{message:?}");
    };
    assert_eq!((frames.len(), frames[0].frame().len()), (1, FRAME));
    drop(reservation);
    let reservation = timeout(SOON, reserve(&served.memory)).await;
    assert!(reservation.is_ok(), "it is not given back");
    let next = timeout(Duration::from_millis(50), served.inbox.recv()).await;
    assert!(next.is_err(), "it is paused: {next:?}");
    served.control.send_modify(|control| control.paused = false);
    let next = timeout(SOON, served.inbox.recv()).await;
    assert!(matches!(next, Ok(Some(Message::Frames { .. }))), "{next:?}");
}

#[tokio::test]
async fn a_reset_is_seen_while_paused() {
    let mut served = paused_in_a_frame().await;
    let rest = [0; FRAME - 2 * FREE];
    served.peer.write_all(&rest).await.unwrap();
    let message = served.inbox.recv().await;
    assert!(
        matches!(message, Some(Message::Frames { .. })),
        "{message:?}"
    );
    // A peer that ends without having read what came is reset.
    let parts = Parts::from(Bytes::from_static(b"unread"));
    served.out.send(parts).unwrap();
    let message = served.inbox.recv().await;
    assert!(matches!(message, Some(Message::Sent { .. })), "{message:?}");
    served.peer.readable().await.unwrap();
    drop(served.peer);
    let message = timeout(SOON, served.inbox.recv()).await;
    assert!(
        matches!(message, Ok(Some(Message::Ended { .. }))),
        "{message:?}"
    );
}

#[tokio::test]
async fn a_large_response_is_read_to_its_end_when_it_gets_its_memory_at_once() {
    let mut served = connect(Traffic::Responses).await;
    let frame = [
        &u32::try_from(FRAME).unwrap().to_be_bytes()[..],
        &[0; FRAME],
    ]
    .concat();
    let (_, message) = tokio::join!(
        timeout(SOON, served.peer.write_all(&frame)),
        timeout(SOON, served.inbox.recv())
    );
    assert!(
        matches!(message, Ok(Some(Message::Frames { .. }))),
        "{message:?}"
    );
}
