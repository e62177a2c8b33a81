//! Sends e-mail over SMTP. TLS is mandatory.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message as MimeMessage, SinglePart};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{AsyncSmtpTransportBuilder, PoolConfig};
use lettre::{AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use url::Host;

use super::message::{Failure, Message};
use crate::cluster::chain;
use crate::cluster::client::own_secret;
use crate::kinds::{Contact, Email, Provider, mailbox};
use crate::notify::text::sanitize::short_line;

/// The time limit for one e-mail, from the connection to the server's last reply.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Exchange Online accepts no more concurrent connections.
const MAX_CONNECTIONS: u32 = 3;
/// The enhanced status codes (RFC 3463) for a recipient that does not exist. The basic code 550 also
/// reports problems of the sender, such as a quota.
const UNKNOWN_RECIPIENT_CODES: [&str; 5] = ["5.1.1", "5.1.2", "5.1.3", "5.1.6", "5.1.10"];

pub struct Mail {
    settings: AsyncSmtpTransportBuilder,
    server: Mutex<AsyncSmtpTransport<Tokio1Executor>>,
    /// lettre's pool limits only idle connections.
    connections: Semaphore,
    timeout: Duration,
    sender: Sender,
}

/// The addresses that every e-mail of a Notifier carries.
struct Sender {
    from: Mailbox,
    reply_to: Option<Mailbox>,
}

impl Mail {
    /// The flag in the error is true if the cause is in the Secret, and false if it is in the spec.
    pub fn open(
        email: &Email,
        provider: Option<&Provider>,
        secret: &Secret,
    ) -> Result<Self, (bool, String)> {
        let sender = Sender::new(&email.from, provider).map_err(|why| (false, why))?;
        for to in &email.to {
            mailbox(to).map_err(|why| (false, format!("spec.email.to: {why}")))?;
        }
        let mut tls = TlsParameters::builder(email.host.clone());
        if let Some(ca) = secret.data.as_ref().and_then(|data| data.get("ca.crt")) {
            let invalid_ca = |error| (true, format!("invalid ca.crt: {}", chain(&error)));
            tls = tls.certificate_store(CertificateStore::None);
            tls = tls.add_root_certificate(Certificate::from_pem(&ca.0).map_err(invalid_ca)?);
        }
        let tls =
            tls.build().map_err(|error| (true, format!("cannot set up TLS: {}", chain(&error))))?;
        let (port, tls) = match email.start_tls {
            true => (587, Tls::Required(tls)),
            false => (465, Tls::Wrapper(tls)),
        };
        let port = email.port.and_then(|port| port.try_into().ok()).unwrap_or(port);
        let mut server = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(&email.host)
            .port(port)
            .tls(tls);
        if let Some(user) = own_secret::text(secret, "username") {
            let password = own_secret::text(secret, "password").unwrap_or_default();
            server = server.credentials(Credentials::new(user, password));
        }
        Ok(Self::new(server, sender, TIMEOUT))
    }

    fn new(settings: AsyncSmtpTransportBuilder, sender: Sender, timeout: Duration) -> Self {
        // Google's relay refuses the default name, which is [127.0.0.1].
        let domain = sender.from.email.domain();
        let name =
            Host::parse(domain).map_or_else(|_| domain.to_owned(), |ascii| ascii.to_string());
        let settings = settings
            .hello_name(ClientId::Domain(name))
            .pool_config(PoolConfig::new().max_size(MAX_CONNECTIONS));
        Self {
            server: Mutex::new(settings.clone().build()),
            settings,
            connections: Semaphore::new(MAX_CONNECTIONS as usize),
            timeout,
            sender,
        }
    }

    pub async fn send(
        &self,
        to: &str,
        contact: &Contact,
        message: &Message,
    ) -> Result<(), Failure> {
        let mail = self.sender.compose(to, contact, message);
        let mail = mail.map_err(|why| Failure { permanent: true, ..Failure::new(why) })?;
        let _connection = self.connections.acquire().await;
        let server = self.server.lock().clone();
        // lettre's own timeout covers only the TCP connect.
        match tokio::time::timeout(self.timeout, server.send(mail)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => {
                let why = chain(&error);
                let mut words =
                    why.split_whitespace().map(|word| word.trim_matches(['(', ')', '#']));
                let permanent = error.is_permanent()
                    && words.any(|word| UNKNOWN_RECIPIENT_CODES.contains(&word));
                Err(Failure { permanent, ..Failure::new(why) })
            }
            Err(_) => {
                // Replace the pool, because it would reuse the connection in the middle of a command.
                *self.server.lock() = self.settings.clone().build();
                Err(Failure::new(format!(
                    "the mail server did not respond within {} s; check that spec.email.port matches \
                     startTls (587 with it, 465 without)",
                    self.timeout.as_secs()
                )))
            }
        }
    }
}

impl Sender {
    fn new(from: &str, provider: Option<&Provider>) -> Result<Self, String> {
        let from = mailbox(from).map_err(|why| format!("spec.email.from: {why}"))?;
        let support = provider.and_then(|provider| provider.support_email.as_deref());
        let support = support.map(mailbox).transpose();
        let support = support.map_err(|why| format!("spec.provider.supportEmail: {why}"))?;
        let name = provider.and_then(|provider| provider.name.as_deref()).map(short_line);
        Ok(Self { from, reply_to: support.map(|support| Mailbox::new(name, support.email)) })
    }

    fn compose(
        &self,
        to: &str,
        contact: &Contact,
        message: &Message,
    ) -> Result<MimeMessage, String> {
        let mut to = mailbox(to)?;
        // lettre panics on a line break in a display name.
        to.name = to.name.or_else(|| contact.name.as_deref().map(short_line));
        let domain = self.from.email.domain();
        // Suppresses automatic replies (RFC 3834).
        let auto_submitted = HeaderName::new_from_ascii_str("Auto-Submitted");
        let mut builder = MimeMessage::builder().from(self.from.clone()).to(to);
        if let Some(reply_to) = &self.reply_to {
            builder = builder.reply_to(reply_to.clone());
        }
        builder
            .subject(&message.text.subject)
            .message_id(Some(format!("<{}@{domain}>", message.id)))
            .raw_header(HeaderValue::new(auto_submitted, "auto-generated".to_owned()))
            .singlepart(SinglePart::plain(message.text.body.clone()))
            .map_err(|error| chain(&error))
    }
}

#[cfg(test)]
#[path = "email_tests.rs"]
mod tests;
