//! The plaintext responses with which the HTTP address refuses a connection.

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::server::tls::close_gently;

/// Tells a plaintext client that the address requires TLS. An HTTP/2 client gets the same response:
/// after a GOAWAY, gRPC would reconnect without a pause and not show the reason.
pub(super) async fn refuse(mut socket: TcpStream) {
    let text = "this server requires TLS, and the request is plaintext; use https://";
    if socket.write_all(http1_response("400 Bad Request", text).as_bytes()).await.is_ok() {
        close_gently(socket).await;
    }
}

/// A response after which the connection is closed.
pub(super) fn http1_response(status: &str, text: &str) -> String {
    let length = text.len() + 1;
    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{text}\n")
}
