//! What the kernel is asked to do for connections.

use super::*;

#[tokio::test]
async fn a_client_that_vanishes_with_an_answer_on_its_way_is_let_go_of_within_half_a_minute() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (socket, _) = listener.accept().await.unwrap();
    notice_vanished(&socket).unwrap();
    assert_eq!(rustix::net::sockopt::tcp_user_timeout(&socket).unwrap(), 30_000);
}
