# Shows each changed DeletionRequest in its pull request, and fails for one that would be refused.
name: requests
on:
  pull_request:
    paths: ["requests/**"]
permissions: {contents: read, pull-requests: write}
jobs:
  plan:
    # The runner needs kubectl, the plugin, gh and a kubeconfig of the ServiceAccount `pull-requests`.
    runs-on: self-hosted
    steps:
      - uses: actions/checkout@v5
      - run: kubectl reprieve plan -f requests -o markdown > plan.md
      - if: ${{ !cancelled() }}
        run: test ! -s plan.md || gh pr comment "$NUMBER" --body-file plan.md
        env:
          GH_TOKEN: ${{ github.token }}
          NUMBER: ${{ github.event.number }}
