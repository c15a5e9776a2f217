//! The plaintext response with which the HTTP address refuses a connection.

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::server::tls::close_gently;

/// Tells a plaintext client that the address requires TLS. An HTTP/2 client gets the same response:
/// after a GOAWAY, gRPC would reconnect without a pause and not show the reason.
pub(super) async fn refuse(mut socket: TcpStream) {
    let text = "this server requires TLS, and the request is plaintext; use https://";
    let length = text.len() + 1;
    let response = format!(
        "HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{text}\n"
    );
    if socket.write_all(response.as_bytes()).await.is_ok() {
        close_gently(socket).await;
    }
}
