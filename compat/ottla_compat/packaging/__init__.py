"""The release archive and its contents: completions, man pages, licenses and the systemd unit."""
