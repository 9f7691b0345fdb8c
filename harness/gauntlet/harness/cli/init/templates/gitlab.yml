# Runs the tests in chaos/ and one of Gauntlet's suites. The store is named in pyproject.toml.
gauntlet:
  image: python:3.15
  timeout: 45 minutes
  # These replace the project's defaults, which were written for other jobs. Its runner tags still apply.
  before_script: []
  services: []
  retry: 0 # a second attempt could pass, and hide a violation
  variables:
    # GitLab caches only what is inside the project's directory.
    PIP_CACHE_DIR: $CI_PROJECT_DIR/.cache/pip
    GAUNTLET_CACHE: $CI_PROJECT_DIR/.cache/gauntlet
  cache:
    key:
      files:
        - chaos/requirements.txt
        - pyproject.toml
    paths:
      - .cache/pip
      - .cache/gauntlet
  script:
    # For the disk faults. If the job does not run as root, use an image that has strace.
    - command -v strace || { apt-get update && apt-get install -y strace; }
    - pip install -r chaos/requirements.txt
    # If the target is your own program or image, build it here.
    - if [ "$CI_PIPELINE_SOURCE" = schedule ]; then suite=standard; else suite=smoke; fi
    # These tests mostly wait, so three run at a time. Remove -n if they share one cluster.
    - pytest -c chaos/pytest.ini ./chaos -n 3 --junitxml chaos/runs/junit.xml || failed=yes
    - pytest -c chaos/pytest.ini --pyargs gauntlet.workloads.suites
      --gauntlet-suite "$suite" --junitxml chaos/runs/junit-suite.xml
    - test -z "$failed"
  after_script:
    - gauntlet runs chaos/runs
  artifacts:
    when: on_failure # the JUnit reports are uploaded in any case
    paths:
      - chaos/runs
    reports:
      junit: chaos/runs/junit*.xml
