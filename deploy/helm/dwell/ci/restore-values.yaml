# A new cluster that starts from the newest backup on a claim, and writes its own backups there.
restore:
  claim: dwell-backups
backup:
  enabled: true
  existingClaim: dwell-backups
