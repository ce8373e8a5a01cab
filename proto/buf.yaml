version: v2
lint:
  use: [STANDARD]
  except:
    # Service names are part of the released RPC paths.
    - SERVICE_SUFFIX
    # Recall, reschedule and expire deliberately share their response types.
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_RESPONSE_STANDARD_NAME
  # KEDA defines this interface.
  ignore: [externalscaler]
  ignore_only:
    RPC_REQUEST_STANDARD_NAME: [dwell/peer]
    # The zero value was released with a meaning.
    ENUM_ZERO_VALUE_SUFFIX: [dwell/v1/time_zones.proto]
breaking:
  use: [WIRE, PACKAGE_SERVICE_NO_DELETE, RPC_NO_DELETE]
