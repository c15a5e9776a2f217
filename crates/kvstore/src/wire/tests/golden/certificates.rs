//! The request for a server's certificates, and its report.

use super::{Golden, encoded, every, units};
use crate::wire::frame::Message;
use crate::wire::tls::{CertificateExpiry, CertificateReport, CertificateUse, Certificates};

pub(super) fn add(golden: &mut Golden) {
    let request = Certificates { timeout_ms: 1000 };
    let bytes = encoded(1, &request);
    golden.add_frame("certificates/request", &bytes, &request, |it| {
        Certificates::decode_body(&it.body)
    });
    let uses = units!(CertificateUse {
        "server" Server, "peer" Peer, "http" Http, "ca" Ca, "client-ca" ClientCa,
        "http-client-ca" HttpClientCa,
    });
    for (name, used_as) in uses {
        let file = CertificateExpiry { used_as, file: "a.crt".to_owned(), not_after: 300 };
        let report = CertificateReport(vec![file]);
        let (name, bytes) = (format!("certificates/report/{name}"), encoded(1, &report));
        golden.add_frame(name, &bytes, &report, |it| CertificateReport::decode_body(&it.body));
    }
}
