//! Handles the frames of an open connection.

use bytes::BytesMut;
use dwell_amqp::Code;

use super::state::{CHANNEL_MAX, Connection, End};
use crate::codec::descriptor::END;
use crate::codec::frame::{FRAME_BYTES_MAX, Frame, FrameKind, read_frame};
use crate::codec::performative::{Attach, Begin, Detach, Performative, Transfer};
use crate::error::Error;
use crate::link::{self, Departure, Link};
use crate::requests::LinkId;
use crate::session::{LINKS_MAX, Session};

/// The number of messages of the maximum size that can be incomplete on one connection. One connection at a time may
/// overdraw the pool for them, so the pool is not a bound by itself.
const INCOMPLETE_MESSAGES_MAX: usize = 4;

impl Connection {
    /// Handles the complete frames in `buffer`.
    pub(super) async fn handle_frames(&mut self, buffer: &mut BytesMut) -> Result<(), End> {
        let unreadable = |error| Error::new(Code::FrameError, format!("{error}"));
        while let Some(frame) = read_frame(buffer, FrameKind::Amqp, FRAME_BYTES_MAX).map_err(unreadable)? {
            if !frame.body.is_empty() {
                self.handle_frame(&frame).await?;
            }
        }
        Ok(())
    }

    /// Futures on cold paths are boxed, to keep each connection's task small.
    async fn handle_frame(&mut self, Frame { channel, body }: &Frame) -> Result<(), End> {
        let performative = Performative::read(body)?;
        let session = match (&performative, self.sessions.get_mut(channel)) {
            (Performative::Close, _) => return Err(End::ByClient),
            (Performative::Begin(begin), None) => return self.on_begin(*channel, *begin),
            (_, Some(session)) => session,
            (_, None) => return Err(Error::not_allowed(format!("no session has begun on channel {channel}")).into()),
        };

        match performative {
            Performative::Transfer(transfer) => self.on_transfer(*channel, &transfer).await?,
            Performative::Flow(flow) => session.on_flow(&flow, &mut self.output)?,
            Performative::Disposition(disposition) => {
                session.on_disposition(&disposition, &mut self.failed)?;
                // The next frame may end the link, and the client would never learn that its outcome was refused.
                if !self.failed.is_empty() {
                    Box::pin(self.detach_failed()).await?;
                }
            }
            Performative::Attach(attach) => Box::pin(self.on_attach(*channel, &attach)).await?,
            Performative::Detach(Detach { handle, closed }) => {
                self.bodies.retain(|link| (link.channel, link.handle) != (*channel, handle));
                Box::pin(session.on_detach((handle, closed), &self.context, &mut self.output)).await?;
            }
            Performative::End => Box::pin(self.on_end(*channel)).await,
            _ => return Err(Error::not_allowed("this frame is not allowed on a session that has begun").into()),
        }
        Ok(())
    }

    fn on_begin(&mut self, channel: u16, begin: Begin) -> Result<(), End> {
        if channel > CHANNEL_MAX {
            return Err(Error::new(Code::FrameError, format!("channel {channel} exceeds {CHANNEL_MAX}")).into());
        }
        self.sessions.insert(channel, Session::begin(channel, begin, &mut self.output));
        Ok(())
    }

    async fn on_end(&mut self, channel: u16) {
        let Some(session) = self.sessions.remove(&channel) else { return };
        self.bodies.retain(|link| link.channel != channel);
        session.close(&self.context, Departure::Orderly).await;
        self.output.write(channel, END, |_| {});
    }

    async fn on_attach(&mut self, channel: u16, attach: &Attach<'_>) -> Result<(), Error> {
        if self.sessions.values().map(Session::handles).sum::<usize>() >= LINKS_MAX {
            let reason = format!("a connection can have at most {LINKS_MAX} links; open another connection");
            return Err(Error::new(Code::ResourceError, reason));
        }
        let Some(session) = self.sessions.get_mut(&channel) else { return Ok(()) };
        if session.has_handle(attach.handle) {
            let error = Error::not_allowed(format!("handle {} is in use", attach.handle));
            return Err(error.with_condition("amqp:session:handle-in-use"));
        }

        self.last_serial += 1;
        let id = LinkId { channel, handle: attach.handle, serial: self.last_serial };
        match link::attach(&self.context, id, attach, &mut self.output).await {
            Ok(link) => session.insert(id, Some(link)),
            Err(error) if error.ends_connection() => return Err(error),
            Err(error) => {
                session.insert(id, None);
                link::write_refusal(id, attach, &mut self.output);
                self.write_detach(id, error);
            }
        }
        Ok(())
    }

    async fn on_transfer(&mut self, channel: u16, transfer: &Transfer<'_>) -> Result<(), End> {
        let Some(session) = self.sessions.get_mut(&channel) else { return Ok(()) };
        session.window.count_received();
        let link = match session.link_with_handle(transfer.handle)? {
            Some(Link::Incoming(link)) => link,
            Some(Link::Outgoing(_)) => return Err(Error::not_allowed("a receiver cannot send messages").into()),
            None => return Ok(()),
        };

        let id = link.id;
        let needed_bytes = link.bytes_to_reserve(transfer);
        let is_admitted = self.admit(id, needed_bytes).await?;
        // The link may have failed during the wait.
        let Some(Link::Incoming(link)) = self.sessions.get_mut(&channel).and_then(|session| session.link(id)) else {
            return Ok(());
        };

        let bytes_max = INCOMPLETE_MESSAGES_MAX * link.message_bytes_max().max(self.context.body_bytes_max());
        match link.receive(transfer, is_admitted, &mut self.bodies)? {
            Some(arrival) => {
                let destination = link.destination.clone();
                self.submit(arrival, destination);
            }
            None if self.incomplete_bytes() > bytes_max => {
                let reason = format!("incomplete messages exceed {bytes_max} bytes; send fewer large ones at once");
                return Err(Error::new(Code::ResourceError, reason).into());
            }
            None => {}
        }
        Ok(())
    }

    fn incomplete_bytes(&self) -> usize {
        self.links().map(|(_, link)| if let Link::Incoming(link) = link { link.partial_bytes() } else { 0 }).sum()
    }
}
