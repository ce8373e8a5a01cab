# A new cluster that starts from a moment in its predecessor's archive, and writes a new archive.
repository:
  credentialsSecret: dwell-bucket
  keySecret: dwell-repository-key
restore:
  url: s3://example/dwell-1
  time: "2031-05-04T09:30:00Z"
archive:
  url: s3://example/dwell-2
backup:
  url: s3://example/backups
