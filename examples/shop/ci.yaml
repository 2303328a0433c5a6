# A GitHub Actions workflow that tests a service under faults. Copy it to .github/workflows/, and replace the shop's
# image, project, service and check with your own.
name: locks
on: [pull_request]

jobs:
  chaos:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      COMPOSE_PROJECT_NAME: shop
    steps:
      - uses: actions/checkout@v7
      # The crate is not published, so name your Git copy of redlock-quorum, and the commit that your service depends on.
      - run: cargo install --locked --git https://git.example.com/you/redlock-quorum --rev COMMIT redlock-cli
      - run: docker build --tag shop:local .
      - run: docker compose up --detach
      # Exit code 1 is a violation, and 2 means that the service was not tested. Both fail the job.
      - run: >-
          redlock chaos --yes --scenario service --report report
          --nodes compose:shop --instances compose:shop/shop
          --check 'docker compose exec -T shop shop check /data/shop.db'
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: chaos-report
          path: report
