"""The release archive with its contents, the packages for Python and Node.js, and the steps of a release."""
