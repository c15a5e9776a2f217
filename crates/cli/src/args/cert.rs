//! The arguments of `cert`, which creates TLS certificates.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, value_parser};

use super::completes::Completes;

/// `cert`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl cert init
  kvctl cert issue --client ana

These commands work on files only and need no running server. Keys are ECDSA P-256 and are created
with mode 0600. Keep ca.key private: it can issue a certificate for any user or server."
)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    pub(crate) command: CertCommand,
}

/// The subcommands of `cert`.
#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Create a CA, a certificate for each configured server, and one for the user root
    #[command(after_help = "\
Examples:
  kvctl cert init > tls.toml            # then append tls.toml to the configuration file
  kvctl cert init --dir certs-new       # a second CA, for a rotation

Writes ca.crt, ID.crt for each server and root.crt, each with its .key file, and prints the [tls]
table for the configuration file on standard output. The CA is valid for at least 10 years. If a
server is named ca or root, the files of all servers are named server-ID.crt and server-ID.key.")]
    Init(CertFileArgs),
    /// Issue or renew the certificate of a server or a client
    #[command(after_help = "\
Examples:
  kvctl cert issue --client ana
  kvctl cert issue --server s4 --host kv4.internal --host 10.0.0.4
  kvctl cert issue --server s1 --force  # renew; the server reloads the files

Signs with ca.crt and ca.key in the directory. They may come from another tool, such as openssl or
kubeadm. If ca.crt is a bundle, the CA that belongs to ca.key is used.")]
    Issue(IssueArgs),
}

/// `cert issue`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("subject").required(true))]
pub(crate) struct IssueArgs {
    /// Issue a certificate for this server, valid for the hosts of its `addr` and `http`
    #[arg(
        long,
        value_name = "ID",
        group = "subject",
        add = Completes::Servers
    )]
    pub(crate) server: Option<String>,
    /// An additional host name or IP address of the server; can be repeated
    #[arg(long, value_name = "HOST", conflicts_with = "client")]
    pub(crate) host: Vec<String>,
    /// Issue a client certificate that authenticates as this user
    #[arg(long, value_name = "NAME", group = "subject")]
    pub(crate) client: Option<String>,
    #[command(flatten)]
    pub(crate) files: CertFileArgs,
}

/// The options that `cert init` and `cert issue` share.
#[derive(Args, Debug)]
pub(crate) struct CertFileArgs {
    /// Directory of the certificates [default: certs, next to the configuration file]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Validity of server and client certificates, in days
    #[arg(
        long,
        value_name = "N",
        default_value_t = 365,
        value_parser = value_parser!(u32).range(1..=36_500)
    )]
    pub(crate) days: u32,
    /// Replace existing files
    #[arg(long)]
    pub(crate) force: bool,
}
