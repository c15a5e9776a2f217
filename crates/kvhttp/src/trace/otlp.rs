//! The one call of the OpenTelemetry protocol that an exporter of spans needs. The official crates
//! would add a second gRPC stack for it.

use std::error::Error;

use bytes::Bytes;
use kvstore::config::TracingConfig;
use prost::Message;
use tokio::net::TcpStream;
use tonic::Code;

const PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const KIND_SERVER: i32 = 2;
const STATUS_ERROR: i32 = 2;

/// The codes that are failures of the server, by OpenTelemetry's conventions for gRPC.
const FAILURES: [Code; 6] = [
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

#[derive(Message)]
struct ExportRequest {
    #[prost(message, optional, tag = "1")]
    resource_spans: Option<ResourceSpans>,
}

#[derive(Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, optional, tag = "2")]
    scope_spans: Option<ScopeSpans>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

#[derive(Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_ns: u64,
    #[prost(fixed64, tag = "8")]
    end_ns: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<Attribute>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
}

#[derive(Message)]
struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Message)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
}

/// Sends spans on a new plaintext connection, as etcd does not use TLS for them either.
pub(super) async fn export(
    config: &TracingConfig,
    spans: Vec<super::Span>,
) -> Result<(), Box<dyn Error>> {
    let Some(address) = &config.collector else { return Ok(()) };
    let message = request(config, spans).encode_to_vec();
    let body = [&[0][..], &u32::try_from(message.len())?.to_be_bytes(), &message].concat();
    let head = http::Request::post(format!("http://{address}{PATH}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())?;
    let (client, connection) = h2::client::handshake(TcpStream::connect(address).await?).await?;
    let call = async {
        let (response, mut stream) = client.ready().await?.send_request(head, false)?;
        stream.send_data(Bytes::from(body), true)?;
        response.await.map(drop)
    };
    tokio::select! {
        result = call => Ok(result?),
        result = connection => Ok(result?),
    }
}

fn request(config: &TracingConfig, spans: Vec<super::Span>) -> ExportRequest {
    let mut attributes = vec![text("service.name", &config.service)];
    attributes.extend(config.instance.iter().map(|it| text("service.instance.id", it)));
    let resource = Some(Resource { attributes });
    let scope_spans = Some(ScopeSpans { spans: spans.into_iter().map(span).collect() });
    ExportRequest { resource_spans: Some(ResourceSpans { resource, scope_spans }) }
}

fn span(span: super::Span) -> Span {
    let name = span.path.trim_start_matches('/');
    Span {
        trace_id: span.trace.to_be_bytes().into(),
        id: span.id.to_be_bytes().into(),
        parent_id: span.parent.map(|id| id.to_be_bytes().into()).unwrap_or_default(),
        name: name.to_owned(),
        kind: KIND_SERVER,
        start_ns: span.start.as_nanos() as u64,
        end_ns: span.end.as_nanos() as u64,
        attributes: vec![
            text("rpc.system.name", "grpc"),
            text("rpc.method", name),
            text("rpc.response.status_code", &code_name(span.code)),
        ],
        status: FAILURES.contains(&span.code).then_some(Status { code: STATUS_ERROR }),
    }
}

/// The name in gRPC's specification, such as `NOT_FOUND`.
fn code_name(code: Code) -> String {
    let name = format!("{code:?}");
    let letters = name.char_indices().flat_map(|(at, letter)| {
        let separator = (at > 0 && letter.is_uppercase()).then_some('_');
        separator.into_iter().chain([letter.to_ascii_uppercase()])
    });
    letters.collect()
}

fn text(key: &str, value: &str) -> Attribute {
    let value = AnyValue { text: Some(value.to_owned()) };
    Attribute { key: key.to_owned(), value: Some(value) }
}
