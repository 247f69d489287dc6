//! The commands that the client sends, and its handling of unexpected replies.

mod commands;
mod error_replies;
mod reply_limits;
