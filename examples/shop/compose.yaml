# Three Redis masters, and three instances of the shop that share one database. To test them:
#
#   docker compose --project-name shop up --detach
#   redlock chaos --scenario service --nodes compose:shop --instances compose:shop/shop \
#       --check 'docker compose --project-name shop exec -T shop shop check /data/shop.db'

x-node: &node
  image: ${REDLOCK_NODE_IMAGE:-docker.io/redis:7-alpine}
  command: [redis-server, --dir, /data, --save, "", --appendonly, "yes", --appendfsync, always, --protected-mode, "no"]
  restart: unless-stopped

services:
  redis-a: *node
  redis-b: *node
  redis-c: *node

  shop:
    image: ${SHOP_IMAGE:-shop:local}
    command: shop serve /data/shop.db ${MISTAKE:-}
    restart: unless-stopped
    deploy:
      replicas: 3
    environment:
      REDLOCK_NODES: redis://redis-a,redis://redis-b,redis://redis-c
      # A container keeps its own settings. A fault lasts until a lock has expired, so a short TTL allows more faults.
      REDLOCK_TTL: 1s
      # The partitions of the scenario must outlast a wait.
      REDLOCK_MAX_WAIT: 2s
      # For the scenario lock-errors, export these two as "fixed" and 1.
      REDLOCK_RETRY__STRATEGY:
      REDLOCK_RETRY__ATTEMPTS:
      # Docker needs tens of milliseconds to pause a container, so faults would rarely hit a shorter critical section.
      SHOP_PAYMENT_MS: 200
    volumes: [books:/data]

volumes:
  books:
