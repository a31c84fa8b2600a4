clusterName: demo
backups:
  encryptTo:
    - age1dx633fvnzp2k4hn6rrdzgwtykjvuv0d77wu2amxhfvvsgvxueanq338v99
  revision: 2
  stores:
    main:
      url: s3://samples/demo
      existingSecret: s3
      endpoint: http://127.0.0.1:30500
      region: us-east-1
      pathStyle: true
      checksums: required
    plain:
      url: node:///tmp/kek-7VGfup/store
      encryption: false
      compress: gzip
  schedules:
    main:
      store: main
      every: 2h
      increments: 5m
      keepLast: 3
      keepHourly: 24
      keepDaily: 7
      keepWeekly: 4
      keepMonthly: 12
      maxAge: 400d
      drill: 0 5 * * 0
      notifySecret: webhook
    paused:
      store: plain
      cron: 0 3 * * *
      timeZone: Europe/Berlin
      jitter: 5m
      timeout: 2h
      maxSize: 10GiB
      defrag: 50%
      notify:
        - exec://pager
      suspend: true
