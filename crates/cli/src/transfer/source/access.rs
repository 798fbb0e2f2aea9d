//! The credentials and certificates for a source, from its URL and from flags.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use shard_cache_client::raw::Dialer;

use super::location::Url;
use crate::{
    connection::{password, pem},
    exit::Failure,
    transfer::{
        link::{Access, host_of},
        tls::Tls,
    },
};

#[derive(Debug, Args)]
pub(in crate::transfer) struct SourceArguments {
    /// File with the password of the source. Unlike a password in the URL, it is hidden from other users of this machine.
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// PEM file with the CA that issued the certificate of the source, or with its self-signed certificate. Default for
    /// rediss://: the CAs of this machine.
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate and its private key, if the source requires one.
    #[arg(long, value_name = "FILE")]
    source_certificate_file: Option<PathBuf>,
}

/// The arguments of AUTH.
pub(super) fn credentials(user: Option<Vec<u8>>, password: Option<Vec<u8>>) -> Vec<Vec<u8>> {
    let password = password.or(user.as_ref().map(|_| Vec::new()));
    user.into_iter().chain(password).collect()
}

impl SourceArguments {
    pub(super) fn access(&self, url: &Url, timeout: Duration) -> Result<Access, Failure> {
        let credentials = match password(self.source_password_file.as_deref())? {
            // A single name before the `@` is then the user.
            Some(password) => credentials(
                url.user.clone().or(url.password.clone()),
                Some(password.into()),
            ),
            None => credentials(url.user.clone(), url.password.clone()),
        };
        Ok(Access {
            dialer: Dialer::new(timeout, None).map_err(Failure::failed)?,
            tls: self.tls(url)?,
            credentials,
            timeout,
        })
    }

    fn tls(&self, url: &Url) -> Result<Option<Tls>, Failure> {
        let authorities = pem(self.source_ca_file.as_deref().or(url.ca_file.as_deref()))?;
        let mut identity = String::new();
        for file in self
            .source_certificate_file
            .iter()
            .chain(&url.identity_files)
        {
            identity.extend(pem(Some(file))?.map(|it| it + "\n"));
        }
        if !url.is_tls && authorities.is_none() && identity.is_empty() {
            return Ok(None);
        }
        let tls = Tls::new(
            url.verification,
            url.addresses.iter().map(|it| host_of(it)),
            authorities.as_ref().map(String::as_bytes),
            identity.as_bytes(),
        );
        tls.map(Some)
            .map_err(|error| Failure::failed(format!("TLS for the source: {error}")))
    }
}
