//! The limits of connections, and the shares of clients.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use tokio::time::timeout;

use super::*;

const SOON: Duration = Duration::from_secs(10);
const NOT_YET: Duration = Duration::from_millis(20);
const CLI: Client = Client::Process(7);

fn places(connections: usize, spared: Duration) -> Places {
    Places::new(Limits {
        connections,
        spared,
        ..Limits::default()
    })
}

#[tokio::test]
async fn connection_is_not_evicted_right_after_it_opened_or_finished_a_request() {
    let places = places(1, SOON);
    let connection = places.take(CLI).unwrap();
    assert!(places.take(CLI).is_err(), "its request may be on the way");
    drop(connection.request());
    assert!(
        places.take(CLI).is_err(),
        "its next request may be on the way"
    );
}

#[tokio::test]
async fn idle_connections_are_evicted_busy_ones_are_not() {
    let places = places(2, Duration::ZERO);
    let take = |process| places.take(Client::Process(process));
    let (first, second) = (take(1).unwrap(), take(2).unwrap());
    let working = first.request();
    let third = take(3).expect("the second makes room");
    timeout(SOON, second.overstays(SOON * 9)).await.unwrap();
    let also_working = third.request();
    assert_eq!(take(4).err(), Some(Full::All(2)), "both work");
    drop(working);
    assert!(take(4).is_ok(), "the first has no request any more");
    drop(also_working);
}

#[tokio::test]
async fn client_gets_at_most_as_many_connections_as_are_free_for_others() {
    let places = places(8, SOON);
    let take_all = |client| {
        let taken = std::iter::from_fn(|| places.take(client).ok());
        taken.collect::<Vec<_>>()
    };
    let most = take_all(CLI);
    assert_eq!(most.len(), 4);
    assert_eq!(places.take(CLI).err(), Some(Full::Share(4)));
    let others = [Client::User(1000), Client::User(1001), Client::User(1002)].map(take_all);
    assert_eq!(others.map(|taken| taken.len()), [2, 1, 1]);
}

#[tokio::test]
async fn idle_connection_of_the_client_with_most_connections_is_evicted() {
    let places = places(4, Duration::ZERO);
    let small = places.take(Client::User(1000)).unwrap();
    let large = [places.take(CLI).unwrap(), places.take(CLI).unwrap()];
    let _last = places.take(Client::User(1001)).unwrap();
    let _new = places.take(Client::User(1002)).unwrap();
    timeout(SOON, large[0].overstays(SOON * 9)).await.unwrap();
    assert!(timeout(NOT_YET, small.overstays(SOON)).await.is_err());
}

#[tokio::test]
async fn closed_connection_keeps_its_place_until_its_last_request_has_ended() {
    let places = places(1, Duration::ZERO);
    let only = places.take(CLI).unwrap();
    let working = only.request();
    drop(only);
    assert!(
        places.take(CLI).is_err(),
        "a stream goes on without its server"
    );
    drop(working);
    assert!(places.take(CLI).is_ok());
}

#[tokio::test]
async fn idle_time_of_a_connection_counts_only_between_requests() {
    let connection = places(1, Duration::ZERO).take(CLI).unwrap();
    let working = connection.request();
    let limit = Duration::from_millis(1);
    assert!(timeout(NOT_YET, connection.overstays(limit)).await.is_err());
    drop(working);
    timeout(SOON, connection.overstays(limit)).await.unwrap();
}

#[tokio::test]
async fn tcp_client_that_has_ended_its_input_is_gone_when_its_kernel_resets() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    // Closing a socket with unread bytes resets its connection.
    std::io::Write::write_all(&mut server, b"unread").unwrap();
    let connection = places(1, Duration::ZERO).take(CLI).unwrap();
    drop(connection.remote_end(server.into()));
    assert!(timeout(NOT_YET, connection.is_gone()).await.is_err());
    drop(client);
    timeout(SOON, connection.is_gone()).await.unwrap();
}

#[tokio::test]
async fn half_closed_connection_stays_open_until_the_answer_is_sent_or_the_client_is_gone() {
    let connection = places(1, Duration::ZERO).take(CLI).unwrap();
    let ended = || {
        let (client, server) = UnixStream::pair().unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        (client, connection.clone().ends_input(server.into()))
    };
    let working = connection.request();
    let (client, heeded) = ended();
    let mut heeded = Box::pin(heeded);
    assert!(timeout(NOT_YET, &mut heeded).await.is_err());
    drop(client);
    timeout(SOON, heeded).await.expect("it is gone");
    let (_client, heeded) = ended();
    drop(working);
    timeout(SOON, heeded).await.expect("it has its answer");
    let _streaming = connection.request();
    let (_client, heeded) = ended();
    connection.hand_over();
    timeout(SOON, heeded).await.expect("the engine gets it");
}
