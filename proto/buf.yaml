version: v2
lint:
  use: [STANDARD]
  except:
    # Service names are part of the RPC paths.
    - SERVICE_SUFFIX
    # Recall, reschedule and expire deliberately share their response types.
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_RESPONSE_STANDARD_NAME
  # KEDA defines this interface.
  ignore: [externalscaler]
  ignore_only:
    RPC_REQUEST_STANDARD_NAME: [dwell/peer]
    # The zero value has a meaning.
    ENUM_ZERO_VALUE_SUFFIX: [dwell/v1/time_zones.proto]
# Field numbers are permanent: `buf breaking proto --against proto/baseline.binpb` fails if a field is renumbered, or deleted
# without reserving its number. To protect new fields, refresh the baseline:
#   buf build proto --exclude-source-info --output proto/baseline.binpb
breaking:
  use: [WIRE]
