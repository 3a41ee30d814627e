//! SSH agent forwarding from build steps to the client.

use super::{Session, SessionError, channel};
use crate::proto::gantry::buildkit::BytesMessage;
use crate::proto::moby::sshforward::v1::CheckAgentRequest;
use crate::proto::moby::sshforward::v1::ssh_client::SshClient;
use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

const METHOD: &str = "/moby.sshforward.v1.SSH/ForwardAgent";
const CHUNK_SIZE: usize = 32 << 10;

impl Session {
    /// Checks that the client forwards the agent `id` (`--ssh ID`, or `default` if unnamed).
    ///
    /// # Errors
    ///
    /// Fails if the client does not offer this agent or has disconnected.
    pub async fn check_agent(&self, id: &str) -> Result<(), SessionError> {
        let operation = format!("find SSH agent {id:?}");
        self.require(&operation, METHOD)?;
        let mut client = SshClient::with_origin(self.0.channel.clone(), channel::origin());
        let request = CheckAgentRequest { id: id.to_owned() };
        client.check_agent(request).await.map_err(|status| SessionError::from_status(&operation, &status))?;
        Ok(())
    }

    /// Proxies one connection to the client's agent until either side closes it.
    ///
    /// # Errors
    ///
    /// Fails if the client does not offer this agent or disconnects, or if reading from `program` fails.
    pub async fn forward_agent(
        &self,
        id: &str,
        program: impl AsyncRead + AsyncWrite + Send,
    ) -> Result<(), SessionError> {
        let operation = format!("forward SSH agent {id:?}");
        self.require(&operation, METHOD)?;
        let mut metadata = MetadataMap::new();
        if let Ok(id) = AsciiMetadataValue::try_from(id) {
            metadata.insert("buildkit.ssh.id", id);
        }
        let (outgoing, reply) = self.call::<BytesMessage, BytesMessage>(METHOD, metadata, 4);
        let (mut read, mut write) = tokio::io::split(program);
        let to_agent = async {
            loop {
                let mut buffer = BytesMut::with_capacity(CHUNK_SIZE);
                if read.read_buf(&mut buffer).await? == 0 {
                    break;
                }
                if !outgoing.send(BytesMessage { data: buffer.freeze() }).await {
                    break;
                }
            }
            outgoing.finish();
            std::io::Result::Ok(())
        };
        let to_program = async {
            let mut incoming =
                reply.await.map_err(|status| SessionError::from_status(&operation, &status))?;
            while let Some(message) =
                incoming.message().await.map_err(|status| SessionError::from_status(&operation, &status))?
            {
                // The process may close its socket at any time, which is not an error.
                if write.write_all(&message.data).await.is_err() {
                    break;
                }
            }
            Ok(())
        };
        tokio::select! {
            end = to_program => end,
            Err(source) = to_agent => Err(SessionError::Local { operation: operation.clone(), source }),
        }
    }
}
